//! Settings from configuration files (feature `serde`).
//!
//! Each type deserializes from TOML, YAML or JSON, and is passed to `config` of its builder. A key has the name of the builder's method. A missing
//! key leaves the builder as it is, and an unknown one is an error.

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
