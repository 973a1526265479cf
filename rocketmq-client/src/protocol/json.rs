//! Bodies in JSON.

use std::{error::Error, sync::Arc};

use bytes::Bytes;
use rocketmq_transport::normalize_json;
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};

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

/// One queue of a topic at one broker (`MessageQueue`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueName {
    pub(crate) broker_name: String,
    pub(crate) queue_id: i32,
    pub(crate) topic: String,
}
