//! Reads and parses a configuration file. Syntax errors give only the line number, because the file contains
//! secrets.

use std::path::Path;

use rocketmq_transport::text;
use serde::de::DeserializeSeed as _;
use serde_json::Value;

use super::yaml;
use crate::input::bounded::BoundedValues;

pub(super) fn read(path: &Path) -> Result<String, String> {
    text::read_string(path, MAX_MIB).map_err(|error| format!("it cannot be read: {error}"))
}

/// Parses `text` in the format that the extension of `path` names.
pub(super) fn parse(path: &Path, text: &str) -> Result<Value, String> {
    let mut values = BoundedValues::new(MAX_VALUES);
    let parsed = match &*path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase() {
        "json" => {
            let mut input = serde_json::Deserializer::from_str(text);
            let parsed = values.deserialize(&mut input).and_then(|value| input.end().map(|()| value));
            parsed.map_err(|error| format!("it is not valid JSON in line {}", error.line()))
        }
        "toml" => {
            let parsed = toml::Deserializer::parse(text).and_then(|input| values.deserialize(input));
            let line = |start| text.bytes().take(start).filter(|byte| *byte == b'\n').count() + 1;
            parsed.map_err(|error| match error.span() {
                Some(span) => format!("it is not valid TOML in line {}", line(span.start)),
                None => "it is not a single valid TOML document".to_owned(),
            })
        }
        "yaml" | "yml" => yaml::parse(text, &mut values),
        _ => Err("its name has to end with .toml, .yaml, .yml or .json".to_owned()),
    };
    parsed.map_err(|reason| values.exceeded().unwrap_or(reason))
}

const MAX_MIB: u64 = 1;
const MAX_VALUES: usize = 250_000;
