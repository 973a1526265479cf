//! The error for a missing or invalid header field.

use std::{error::Error, fmt};

use crate::error::excerpt::Excerpt;

/// The error returned when a field in a received header is missing or cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    name: &'static str,
    value: Option<Box<str>>,
    expected: &'static str,
}

impl FieldError {
    /// Creates an error for field `name`. `value` is its value, or `None` if the field was missing, null or
    /// empty; an [`Excerpt`] of 64 characters is kept. `expected` describes valid values, such as `i64` or
    /// `LOWER or UPPER`.
    #[must_use]
    pub fn new(name: &'static str, value: Option<&str>, expected: &'static str) -> Self {
        Self { name, value: value.map(|value| Excerpt::value(value).into_cow().into()), expected }
    }

    /// The name of the field.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// An excerpt of the value; `None` if the field was missing, null or empty.
    #[must_use]
    pub fn value(&self) -> Option<&str> {
        self.value.as_deref()
    }

    /// A description of valid values.
    #[must_use]
    pub fn expected(&self) -> &'static str {
        self.expected
    }

    /// The stable error code: `RMQ-T12`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T12"
    }
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Excerpt::name(self.name);
        let expected = Excerpt::name(self.expected);
        match &self.value {
            Some(value) => write!(f, "field {name} is {:?}, expected {expected}", Excerpt::value(value)),
            None => write!(f, "field {name} is missing, expected {expected}"),
        }
    }
}

impl Error for FieldError {}
