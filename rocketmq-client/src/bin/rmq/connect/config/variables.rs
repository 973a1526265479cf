//! Placeholders for environment variables: `${NAME}`, with a default as in Spring (`${NAME:text}`) or in a
//! shell (`${NAME:-text}`).

use std::env::{self, VarError};

use rocketmq_transport::Excerpt;
use serde_json::Value;

/// Replaces placeholders, up to [`MAX_BYTES`] in total.
#[derive(Default)]
pub(super) struct Variables {
    inserted_bytes: usize,
}

impl Variables {
    /// Replaces the placeholders in all texts of `value`.
    pub(super) fn expand(&mut self, value: &mut Value) -> Result<(), String> {
        match value {
            Value::String(text) => *text = self.expand_text(text)?,
            Value::Array(list) => list.iter_mut().try_for_each(|value| self.expand(value))?,
            Value::Object(table) => table.values_mut().try_for_each(|value| self.expand(value))?,
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
        Ok(())
    }

    fn expand_text(&mut self, mut rest: &str) -> Result<String, String> {
        let mut expanded = String::new();
        while let Some(start) = rest.find("${") {
            let (placeholder, after) =
                Placeholder::parse(&rest[start..]).ok_or("expected ${NAME} or ${NAME:default}")?;
            let value = placeholder.resolve()?;
            self.inserted_bytes += value.len();
            if self.inserted_bytes > MAX_BYTES {
                return Err(format!("the placeholders expand to more than {} MiB", MAX_BYTES >> 20));
            }
            expanded.extend([&rest[..start], &value]);
            rest = after;
        }
        Ok(expanded + rest)
    }
}

/// Replaces a value that is a placeholder as a whole. Within a secret, `${` can occur by chance.
pub(super) fn expand_secret(value: &mut Value) -> Result<(), String> {
    if let Some((placeholder, "")) = value.as_str().and_then(Placeholder::parse) {
        *value = placeholder.resolve()?.into();
    }
    Ok(())
}

struct Placeholder<'a> {
    name: &'a str,
    default: Option<&'a str>,
}

impl<'a> Placeholder<'a> {
    /// The placeholder with which `text` begins, and the text after it.
    fn parse(text: &'a str) -> Option<(Self, &'a str)> {
        let text = text.strip_prefix("${")?;
        let (inside, after) = text.split_at(closing_brace(text)?);
        let (name, default) = match inside.split_once(':') {
            Some((name, default)) => (name, Some(default.strip_prefix('-').unwrap_or(default))),
            None => (inside, None),
        };
        let is_name =
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
        is_name.then_some((Self { name, default }, &after[1..]))
    }

    /// The value of the variable, or else the default. An error shows neither of them.
    fn resolve(&self) -> Result<String, String> {
        let problem = match (env::var(self.name), self.default) {
            (Ok(value), _) if !value.is_empty() => return Ok(value),
            (Err(VarError::NotUnicode(_)), _) => "is not UTF-8",
            (_, Some(default)) if default.contains("${") => "is not set, and placeholders cannot be nested",
            (_, Some(default)) => return Ok(default.to_owned()),
            (Ok(_), None) => "is empty",
            (Err(VarError::NotPresent), None) => "is not set",
        };
        Err(format!("the environment variable {} {problem}", Excerpt::name(self.name)))
    }
}

/// The index of the brace that closes one just before `text`.
fn closing_brace(text: &str) -> Option<usize> {
    let mut depth = 1;
    text.bytes().position(|byte| {
        depth += i32::from(byte == b'{') - i32::from(byte == b'}');
        depth == 0
    })
}

const MAX_BYTES: usize = 1 << 20;
