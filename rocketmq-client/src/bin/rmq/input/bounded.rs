//! Loads a tree of values within limits, since the tree can take a hundred times the memory of its text.

use std::fmt;

use serde::{
    Deserializer,
    de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Map, Value};

/// Deserializes like [`Value`], and counts all values that it has loaded against one limit.
pub(crate) struct BoundedValues {
    max_values: usize,
    values: usize,
    depth: usize,
}

impl BoundedValues {
    pub(crate) const fn new(max_values: usize) -> Self {
        Self { max_values, values: 0, depth: 0 }
    }

    /// The limit that has made the loading fail, if any. Unlike a parser's error, it quotes no input.
    pub(crate) fn exceeded(&self) -> Option<String> {
        if self.depth > MAX_DEPTH {
            return Some(format!("it has more than {MAX_DEPTH} levels of nesting"));
        }
        (self.values > self.max_values).then(|| format!("it has more than {} values", self.max_values))
    }
}

impl<'de> DeserializeSeed<'de> for &mut BoundedValues {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Value, D::Error> {
        self.values += 1;
        self.depth += 1;
        if let Some(limit) = self.exceeded() {
            return Err(Error::custom(limit));
        }
        let value = input.deserialize_any(&mut *self)?;
        self.depth -= 1;
        Ok(value)
    }
}

impl<'de> Visitor<'de> for &mut BoundedValues {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i128<E: Error>(self, value: i128) -> Result<Value, E> {
        self.visit_f64(value as f64)
    }

    fn visit_u128<E: Error>(self, value: u128) -> Result<Value, E> {
        self.visit_f64(value as f64)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        // `Value` would turn an unquoted name such as 12e456 into null, which reads as a missing setting.
        Ok(if value.is_finite() { value } else { f64::MAX }.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(&mut *self)? {
            list.push(item);
        }
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut table = Map::new();
        while let Some(key) = entries.next_key()? {
            table.insert(key, entries.next_value_seed(&mut *self)?);
        }
        Ok(table.into())
    }
}

/// The same as serde_json's own limit.
const MAX_DEPTH: usize = 128;
