//! Errors in JSON text.

use std::fmt;

/// Malformed JSON text: the position of the error, and the text that was expected there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonError {
    position: usize,
    expected: &'static str,
    found: Option<u8>,
}

impl JsonError {
    pub(in crate::codec) const fn new(position: usize, expected: &'static str, found: Option<u8>) -> Self {
        Self { position, expected, found }
    }

    /// The position of the error in bytes, counted from 0.
    #[must_use]
    pub const fn position(&self) -> usize {
        self.position
    }

    /// The text that was expected there.
    #[must_use]
    pub const fn expected(&self) -> &'static str {
        self.expected
    }

    /// The byte found there; `None` at the end of the text.
    #[must_use]
    pub const fn found(&self) -> Option<u8> {
        self.found
    }

    /// The stable error code: `RMQ-T12`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T12"
    }
}

impl fmt::Display for JsonError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "expected {} at byte {}, found ", self.expected, self.position)?;
        match self.found {
            Some(byte @ b'!'..=b'~') => write!(f, "`{}`", char::from(byte)),
            Some(byte) => write!(f, "byte {byte:#04x}"),
            None => f.write_str("the end"),
        }
    }
}

impl std::error::Error for JsonError {}
