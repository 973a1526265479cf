//! Fault parsing errors.

use crate::error::excerpt::Excerpt;

/// The error returned when a string cannot be parsed as a [`Fault`](super::Fault). Quoted input is shortened
/// to an [`Excerpt`].
///
/// Requires the `fault-script` feature.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FaultError {
    /// The text ends before the fault.
    #[error("the fault is missing")]
    Missing,
    /// There is no fault with this name.
    #[error(
        "{:?} is not a known fault: expected delay, never, ignore, twice, opaque, answer, garbage, connect, stop-reading or cut",
        Excerpt::value(.0)
    )]
    Unknown(String),
    /// The fault is not the last part of the text.
    #[error("{:?} follows the fault, which must come last", Excerpt::value(.0))]
    Trailing(String),
    /// A value is invalid.
    #[error("{name} is {:?}, expected {expected}", Excerpt::value(value))]
    Value {
        /// The name before the value.
        name: &'static str,
        /// The value.
        value: String,
        /// A description of valid values.
        expected: &'static str,
    },
    /// A value is missing.
    #[error("{name} has no value, expected {expected}")]
    NoValue {
        /// The name without a value.
        name: &'static str,
        /// A description of valid values.
        expected: &'static str,
    },
    /// A value was given for a fault that takes none.
    #[error("{name} takes no value, found {:?}", Excerpt::value(value))]
    NeedlessValue {
        /// The fault.
        name: &'static str,
        /// The value.
        value: String,
    },
    /// A selector, such as `code`, is given twice.
    #[error("{0} is given twice")]
    Twice(&'static str),
    /// A selector, such as `code`, has no effect on this fault.
    #[error("{selector} cannot be combined with {fault}")]
    Needless {
        /// The selector.
        selector: &'static str,
        /// The fault.
        fault: &'static str,
    },
}

impl FaultError {
    /// The stable error code: `RMQ-T11`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T11"
    }
}
