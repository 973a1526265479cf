//! Errors of the text form of faults.

use crate::error::excerpt::Excerpt;

/// Why a text is not a [`Fault`](super::Fault). The parts that it quotes are an [`Excerpt`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FaultError {
    /// The text ends before the fault.
    #[error("the fault is missing")]
    Missing,
    /// There is no fault with this name.
    #[error(
        "{:?} is no fault: expected delay, never, ignore, twice, opaque, answer, garbage, connect, stop-reading or cut",
        Excerpt::value(.0)
    )]
    Unknown(String),
    /// The fault is not the last part of the text.
    #[error("{:?} follows the fault, which comes last", Excerpt::value(.0))]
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
    /// A fault that takes no value has one.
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
    #[error("{selector} does not go with {fault}")]
    Needless {
        /// The one without an effect.
        selector: &'static str,
        /// The fault.
        fault: &'static str,
    },
}

impl FaultError {
    /// The stable identifier of the failure: `RMQ-T11`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T11"
    }
}
