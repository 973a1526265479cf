//! The fuzz targets that `tests/fuzz/run` runs. Each module has `check`, which panics on a finding, and `seeds`.
//!
//! Most parsers are private, so this crate includes their source files under the paths that these files import.

// The tests and the documentation of the included modules belong to their own crates.
#![cfg(not(any(test, doc, doctest)))]

pub mod binary_header;
pub mod frames;
pub mod json_dialect;
pub mod json_header;
pub mod log_lines;
pub mod lz4;
pub mod properties;
pub mod receipt_handles;
pub mod records;

mod golden;
mod header;
mod reference_json;

use std::{env, fs, path::Path};

use self::client::{address, compatibility, message, protocol, runtime};

/// Defines the program of a target. Without cargo-fuzz, it checks its seeds.
#[macro_export]
macro_rules! target {
    ($name:ident) => {
        use $crate::$name::{check, seeds};

        #[cfg(fuzzing)]
        libfuzzer_sys::fuzz_target!(init: $crate::write_seeds(&seeds()), |input| check(input));

        #[cfg(not(fuzzing))]
        fn main() {
            seeds().iter().for_each(|seed| check(seed));
        }
    };
}

/// Writes the seeds to the folder that `FUZZ_SEEDS` names, if it is set.
pub fn write_seeds(seeds: &[Vec<u8>]) {
    let Some(folder) = env::var_os("FUZZ_SEEDS") else { return };
    for (index, seed) in seeds.iter().enumerate() {
        fs::write(Path::new(&folder).join(format!("seed-{index}")), seed).expect("a writable folder");
    }
}

/// Checks a text for logs that may quote the input.
fn assert_one_short_line(text: &str) {
    assert!(text.chars().count() < 4_000 && !text.contains(char::is_control), "{text:?}");
}

#[path = "../../../rocketmq-client/src"]
mod client {
    #![allow(unused, unreachable_pub, unexpected_cfgs, reason = "the rest of the crate is missing")]

    pub(crate) mod address;
    pub(crate) mod compatibility;
    pub(crate) mod error;
    pub(crate) mod message;
    pub(crate) mod protocol {
        pub(crate) mod code;
        pub(crate) mod consume {
            pub(crate) mod batch_ack;
            pub(crate) mod pop;
            pub(crate) mod receipt_handle;
        }
        pub(crate) mod json;
        pub(crate) mod operation;
    }
    pub(crate) mod runtime {
        pub(crate) mod futures;
        pub(crate) mod system;
    }
}

#[path = "../../../rocketmq-client/src/bin/rmq/output"]
mod output {
    #![allow(unused, reason = "the rest of the program is missing")]

    pub(crate) mod json;
    pub(crate) mod table;
    pub(crate) mod wrap;
}

#[path = "../../../rocketmq-client/src/observe/command.rs"]
mod placeholders;

#[path = "../../../rocketmq-transport/src/io"]
mod io {
    #![allow(unused, reason = "the rest of the crate is missing")]

    mod pool;
    pub(crate) mod read_buffer;
}

/// What the read buffer needs. Everything else uses the public functions of the transport.
#[path = "../../../rocketmq-transport/src/codec"]
mod codec {
    #![allow(unused, unreachable_pub, reason = "the rest of the crate is missing")]

    mod binary;
    mod command;
    mod decode;
    mod digits;
    mod error;
    mod field;
    mod header;
    mod json;
    mod language;
    mod parts;
    mod prefix;
    mod received;
    mod slice_writer;
    mod word;

    pub(crate) use self::{decode::*, error::FrameError, prefix::FrameLimits, received::Command};
}

/// Both crates have a module of this name.
#[path = "../../../rocketmq-transport/src/error"]
mod error {
    #![allow(unused, unreachable_pub, unnameable_types, reason = "the rest of the crate is missing")]

    pub(crate) mod excerpt;

    pub(crate) use crate::client::error::*;
}
