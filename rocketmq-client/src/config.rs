//! Settings loaded from configuration files. The configuration types require the `serde` feature.
//!
//! Each type deserializes from TOML, YAML or JSON, and is passed to the matching builder's `config` method.
//! Keys are named after the builder's methods. A missing key leaves the builder unchanged, as does `false`
//! for a method that only turns something on. An unknown key is an error. Durations are written as `"3s"`,
//! and sizes as `4096` or `"16MiB"`. `Debug` output shows no secrets.

#[cfg(feature = "serde")]
mod forms;
mod parse;
#[cfg(feature = "serde")]
pub(crate) mod sections;
#[cfg(feature = "serde")]
mod values;

#[cfg(feature = "serde")]
pub use self::sections::{
    ClientConfig, ConsumerConfig, GroupConsumerConfig, ProducerConfig, PullConsumerConfig,
};
