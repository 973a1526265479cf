//! Parsing settings from strings.

use std::str::FromStr;

use super::text::trim;
use crate::{codec::command::HeaderEncoding, error::excerpt::Excerpt};

/// The error returned when a string is not a valid value for a setting. The message lists the accepted
/// values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid value \"{text}\": expected {expected}")]
pub struct ParseSettingError {
    text: String,
    expected: String,
}

impl ParseSettingError {
    /// Creates the error for `text`, of which an excerpt is kept. `expected` describes the accepted values.
    pub fn new(text: &str, expected: impl Into<String>) -> Self {
        Self { text: Excerpt::name(text).to_string(), expected: expected.into() }
    }

    /// Looks up `text` in `values`, ignoring case, `-`, `_` and surrounding whitespace. Shared with
    /// `rocketmq-client`.
    #[doc(hidden)]
    pub fn choose<T: Copy>(text: &str, values: &[(&str, T)]) -> Result<T, Self> {
        let letters = |name: &str| trim(name).replace(['-', '_'], "").to_ascii_lowercase();
        let wanted = letters(text);
        values.iter().find(|(name, _)| letters(name) == wanted).map(|(_, value)| *value).ok_or_else(|| {
            let names: Vec<_> = values.iter().map(|(name, _)| *name).collect();
            Self::new(text, format!("one of {}", names.join(", ")))
        })
    }

    /// The stable error code: `RMQ-T11`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T11"
    }
}

/// Accepts `json` or `binary`, ignoring case.
impl FromStr for HeaderEncoding {
    type Err = ParseSettingError;

    fn from_str(text: &str) -> Result<Self, ParseSettingError> {
        ParseSettingError::choose(text, &[("json", Self::Json), ("binary", Self::Binary)])
    }
}
