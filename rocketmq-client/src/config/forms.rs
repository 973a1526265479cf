//! Values that can be written in several forms. Unlike serde's untagged enums, they keep the error of the
//! form that was used.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer,
    de::{
        Error, IntoDeserializer as _, MapAccess, SeqAccess, Unexpected, Visitor,
        value::{MapAccessDeserializer, SeqAccessDeserializer},
    },
};

/// A list of items `I`, or a table `T`. A single string is short for a list with one item.
pub(super) enum Forms<I, T> {
    List(Vec<I>),
    Table(T),
}

/// The table type for settings that have no table form.
pub(super) enum NoTable {}

/// A setting that is on or off, or has a table `T` with its details.
pub(super) enum Switch<T> {
    Off,
    Table(T),
    /// A text that is [neither on nor off](is_on), and what was expected.
    Text(String, &'static str),
}

/// A string with its exact spelling. A boolean, 0 or 1 is converted to a string if the format passes it to a
/// string visitor: TOML does, JSON does not.
pub(super) struct Scalar(pub(super) String);

impl Scalar {
    /// `None` for null.
    pub(super) fn read<'de, D: Deserializer<'de>>(
        input: D,
        expected: &'static str,
    ) -> Result<Option<Self>, D::Error> {
        input.deserialize_option(Expecting::<Self>(expected, PhantomData))
    }
}

/// Whether `text` is a word for on or for off. `None` if it is neither.
pub(super) fn is_on(text: &str) -> Option<bool> {
    match &*text.trim().to_ascii_lowercase() {
        "true" | "on" | "yes" | "1" => Some(true),
        "false" | "off" | "no" | "none" | "0" => Some(false),
        _ => None,
    }
}

impl<'de, I: Deserialize<'de>, T: Deserialize<'de>> Forms<I, T> {
    /// `None` for null.
    pub(super) fn read<D: Deserializer<'de>>(
        input: D,
        expected: &'static str,
    ) -> Result<Option<Self>, D::Error> {
        input.deserialize_any(Expecting::<Self>(expected, PhantomData))
    }
}

impl<I> Forms<I, NoTable> {
    pub(super) fn into_list(self) -> Vec<I> {
        let Self::List(list) = self;
        list
    }
}

impl<'de> Deserialize<'de> for NoTable {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(Error::invalid_type(Unexpected::Map, &"a string, or a list of strings"))
    }
}

impl<'de, T: Default + Deserialize<'de>> Switch<T> {
    /// `true` stands for an empty table, and null for `false`.
    pub(super) fn read<D: Deserializer<'de>>(input: D, expected: &'static str) -> Result<Self, D::Error> {
        input.deserialize_any(Expecting::<Self>(expected, PhantomData))
    }

    /// `None` if it is off.
    pub(super) fn into_table<E: Error>(self) -> Result<Option<T>, E> {
        match self {
            Self::Off => Ok(None),
            Self::Table(table) => Ok(Some(table)),
            Self::Text(text, expected) => Err(E::invalid_value(Unexpected::Str(&text), &expected)),
        }
    }
}

/// The visitor of `V`, with its description for errors.
struct Expecting<V>(&'static str, PhantomData<V>);

impl<'de, I: Deserialize<'de>, T: Deserialize<'de>> Visitor<'de> for Expecting<Forms<I, T>> {
    type Value = Option<Forms<I, T>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<Self::Value, D::Error> {
        input.deserialize_any(self)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Some(Forms::List(vec![I::deserialize(text.to_owned().into_deserializer())?])))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Self::Value, A::Error> {
        Ok(Some(Forms::List(Vec::deserialize(SeqAccessDeserializer::new(items))?)))
    }

    fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<Self::Value, A::Error> {
        Ok(Some(Forms::Table(T::deserialize(MapAccessDeserializer::new(table))?)))
    }
}

impl<'de, T: Default + Deserialize<'de>> Visitor<'de> for Expecting<Switch<T>> {
    type Value = Switch<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(Switch::Off)
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(Switch::Off)
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<Self::Value, D::Error> {
        input.deserialize_any(self)
    }

    fn visit_bool<E: Error>(self, is_on: bool) -> Result<Self::Value, E> {
        Ok(if is_on { Switch::Table(T::default()) } else { Switch::Off })
    }

    /// Values from environment variables are always strings.
    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        match is_on(text) {
            Some(is_on) => self.visit_bool(is_on),
            None => Ok(Switch::Text(text.to_owned(), self.0)),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<Self::Value, A::Error> {
        T::deserialize(MapAccessDeserializer::new(table)).map(Switch::Table)
    }
}

impl<'de> Visitor<'de> for Expecting<Scalar> {
    type Value = Option<Scalar>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<Self::Value, D::Error> {
        // YAML only preserves the spelling of a name such as `12e45` or `0x1f` when asked for a string.
        input.deserialize_string(self)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Some(Scalar(value.to_string())))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        match u64::try_from(value) {
            Ok(value) => self.visit_u64(value),
            Err(_) => Err(E::invalid_type(Unexpected::Signed(value), &self)),
        }
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        match value {
            0 | 1 => Ok(Some(Scalar(value.to_string()))),
            // The original spelling is lost, so the digits might not match the name in the file.
            _ => Err(E::invalid_type(Unexpected::Unsigned(value), &self)),
        }
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Self::Value, E> {
        Ok(Some(Scalar(value.to_owned())))
    }
}
