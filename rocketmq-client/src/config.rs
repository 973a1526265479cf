//! Settings from text and from configuration files.

#[cfg(feature = "serde")]
mod forms;
mod parse;
#[cfg(feature = "serde")]
pub(crate) mod sections;
#[cfg(feature = "serde")]
mod values;
