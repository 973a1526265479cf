//! The fields of a log event, in text or JSON.

use std::borrow::Cow;

use serde_json::{Map, Value};

/// Names and values. The first of a name applies: the compact format appends the fields of spans.
#[derive(Default)]
pub(super) struct Fields<'a>(Vec<(&'a str, Cow<'a, str>)>);

impl<'a> Fields<'a> {
    /// Reads `a=1 b="x"`, or `a: 1, b: "x"` of the pretty format. `None` if the text ends inside quotes.
    pub(super) fn of_text(mut text: &'a str, separator: char) -> Option<Self> {
        let mut fields = Vec::with_capacity(24);
        while let Some((before, after)) = text.split_once(separator) {
            let name = before.rsplit([' ', '\t', '{']).next().unwrap_or(before);
            let after = if separator == ':' { after.trim_start() } else { after };
            let (value, rest) = match after.strip_prefix('"') {
                Some(quoted) => unquote(quoted)?,
                None => {
                    let (value, rest) = after.split_once([' ', '\t', ',', '}', '"']).unwrap_or((after, ""));
                    (value.into(), rest)
                }
            };
            fields.push((name, value));
            text = rest;
        }
        Some(Self(fields))
    }

    pub(super) fn of_json(object: &'a Map<String, Value>) -> Self {
        let fields = object.iter().filter_map(|(name, value)| match value {
            Value::String(text) => Some((name.as_str(), text.into())),
            Value::Number(_) | Value::Bool(_) => Some((name.as_str(), value.to_string().into())),
            Value::Null | Value::Array(_) | Value::Object(_) => None,
        });
        Self(fields.collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(found, _)| *found == name).map(|(_, value)| &**value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (*name, &**value))
    }
}

/// The text up to the closing quote, and the rest. Escapes of control characters are kept.
fn unquote(text: &str) -> Option<(Cow<'_, str>, &str)> {
    let mut is_escaped = false;
    let end = text.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })?;
    let value = &text[..end];
    let value = if value.contains('\\') {
        value.replace("\\\"", "\"").replace("\\\\", "\\").into()
    } else {
        value.into()
    };
    Some((value, &text[end + 1..]))
}
