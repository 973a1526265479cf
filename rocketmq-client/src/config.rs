//! Settings from text and from configuration files.

mod parse;
#[cfg(feature = "serde")]
pub(crate) mod sections;
#[cfg(feature = "serde")]
mod values;
