//! The typed fields of a header.

use std::fmt;

/// The typed fields of a request or response, encoded directly into the frame.
pub trait Header: Send + Sync {
    /// Writes each field that is set. Each call must write the same fields: the header is written several
    /// times, to measure it, to sign it and to send it.
    ///
    /// The names `@type` and `$ref` do not reach a broker, because its JSON parser interprets them itself.
    ///
    /// # Panics
    ///
    /// A panic propagates to the task that polls the request. Nothing has been sent at that point, and the
    /// request's admission permits are released.
    fn write(&self, fields: &mut Fields<'_>);

    /// The client language to report in the header. Default [`Language::Rust`].
    fn language(&self) -> Language {
        Language::Rust
    }
}

/// The sender's programming language, as reported in a header (`LanguageCode`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Language {
    /// `RUST`. Servers before 4.9.4 read it as null, and fail the few requests whose handling depends on the
    /// language.
    Rust,
    /// `OTHER`, which every version knows.
    Other,
}

/// No fields.
impl Header for () {
    fn write(&self, _: &mut Fields<'_>) {}
}

/// Names and values, such as `[("topic", "orders"), ("queueId", "3")]`. Numbers are sent as strings on the
/// wire.
impl<K: AsRef<str> + Send + Sync, V: AsRef<str> + Send + Sync, const N: usize> Header for [(K, V); N] {
    fn write(&self, fields: &mut Fields<'_>) {
        self.iter().for_each(|(name, value)| fields.str(name.as_ref(), value.as_ref()));
    }
}

/// Names and values.
impl<K: AsRef<str> + Send + Sync, V: AsRef<str> + Send + Sync> Header for Vec<(K, V)> {
    fn write(&self, fields: &mut Fields<'_>) {
        self.iter().for_each(|(name, value)| fields.str(name.as_ref(), value.as_ref()));
    }
}

/// Receives the fields that a [`Header`] writes.
pub struct Fields<'a>(&'a mut dyn FieldSink);

impl<'a> Fields<'a> {
    pub(crate) fn new(sink: &'a mut dyn FieldSink) -> Self {
        Self(sink)
    }

    /// Writes a string field. An empty value is omitted: the binary encoding cannot represent it, so a broker
    /// would compute the signature over different fields than the client.
    #[inline]
    pub fn str(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.0.text(name, value);
        }
    }

    /// Writes an integer field in decimal.
    #[inline]
    pub fn int(&mut self, name: &str, value: i64) {
        self.0.int(name, value);
    }

    /// Writes a boolean field as `true` or `false`.
    #[inline]
    pub fn bool(&mut self, name: &str, value: bool) {
        self.0.bool(name, value);
    }

    /// Writes a string field if `value` is `Some`.
    #[inline]
    pub fn opt_str(&mut self, name: &str, value: Option<&str>) {
        if let Some(value) = value {
            self.str(name, value);
        }
    }

    /// Writes an integer field if `value` is `Some`.
    #[inline]
    pub fn opt_int(&mut self, name: &str, value: Option<i64>) {
        if let Some(value) = value {
            self.int(name, value);
        }
    }

    /// Writes a boolean field if `value` is `Some`.
    #[inline]
    pub fn opt_bool(&mut self, name: &str, value: Option<bool>) {
        if let Some(value) = value {
            self.bool(name, value);
        }
    }
}

impl fmt::Debug for Fields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fields").finish_non_exhaustive()
    }
}

/// The destination of fields: one of the encodings, a measurement of their length, or a list.
pub(crate) trait FieldSink {
    /// A field with any text that is not empty.
    fn text(&mut self, name: &str, value: &str);

    /// A field with an integer, in decimal.
    fn int(&mut self, name: &str, value: i64);

    /// A field with `true` or `false`.
    fn bool(&mut self, name: &str, value: bool) {
        self.text(name, if value { "true" } else { "false" });
    }
}
