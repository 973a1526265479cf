//! Encoding and decoding JSON bodies.

use std::{error::Error, sync::Arc};

use bytes::Bytes;
use rocketmq_transport::normalize_json;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, DeserializeOwned},
};
use serde_json::Value;

/// A body in JSON: strings, numbers, lists, and maps with string or number keys.
pub(crate) trait JsonBody: Serialize + DeserializeOwned {
    /// Writes the body.
    fn to_json(&self) -> Bytes {
        serde_json::to_vec(self).expect("such a body can always be written").into()
    }

    /// Reads a body in standard JSON, or with the unquoted number keys of older servers.
    ///
    /// # Errors
    ///
    /// The body is not JSON, or a member is missing or has the wrong type. The error says where.
    fn parse(body: &[u8]) -> Result<Self, Arc<dyn Error + Send + Sync>> {
        let standard = normalize_json(body).map_err(|error| Arc::new(error) as Arc<_>)?;
        serde_json::from_slice(&standard).map_err(|error| Arc::new(error) as _)
    }
}

/// A body, or why it cannot be read.
pub(crate) type Parsed<T> = Result<T, Arc<dyn Error + Send + Sync>>;

/// Reads null as the default value: Java writes null for a missing list, map or string.
pub(super) fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Reads a number, which may be in quotes. Java's parser accepts that, and the C++ client relies on it.
pub(super) fn number<'de, D: Deserializer<'de>, T: DeserializeOwned>(deserializer: D) -> Result<T, D::Error> {
    let value = Value::deserialize(deserializer)?;
    let unquoted = value.as_str().and_then(|text| text.parse().ok()).map(Value::Number);
    T::deserialize(unquoted.unwrap_or(value)).map_err(de::Error::custom)
}

/// Reads a list of [numbers](number), or null as an empty list.
pub(super) fn numbers<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<i32>, D::Error> {
    let values: Vec<Value> = null_as_default(deserializer)?;
    values.into_iter().map(|value| number(value).map_err(de::Error::custom)).collect()
}

/// Reads the name of a Java enum constant, which may be given as its position in `names`. Null is empty.
pub(super) fn enum_name<'de, D: Deserializer<'de>>(
    deserializer: D,
    names: &[&str],
) -> Result<String, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::Number(ordinal) => {
            let name = ordinal.as_u64().and_then(|ordinal| names.get(usize::try_from(ordinal).ok()?));
            let unknown = || de::Error::custom(format_args!("{ordinal} is not a position in {names:?}"));
            name.map(ToString::to_string).ok_or_else(unknown)
        }
        other => null_as_default(other).map_err(de::Error::custom),
    }
}

/// One queue of a topic at one broker (`MessageQueue`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueName {
    pub(crate) broker_name: String,
    #[serde(deserialize_with = "number")]
    pub(crate) queue_id: i32,
    pub(crate) topic: String,
}
