//! The fuzz targets that `tests/fuzz/run` runs. Each module has `check`, which panics on a finding, and
//! `seeds`.
//!
//! Private parsers are reached through the hidden `fuzz_bridge` module of each crate.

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
