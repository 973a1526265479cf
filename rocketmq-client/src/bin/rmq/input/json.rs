//! A message from a JSON line of `rmq consume`.

use std::{collections::BTreeMap, error::Error, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use rocketmq_client::{Message, MessageError};
use serde::Deserialize;

/// Other members say where and when the original was stored, and are ignored.
#[derive(Deserialize)]
#[serde(expecting = "an object with `body` or `body_base64`")]
struct MessageObject {
    body: Option<String>,
    body_base64: Option<String>,
    flag: Option<i32>,
    properties: Option<BTreeMap<String, String>>,
    #[serde(alias = "tags")]
    tag: Option<String>,
    #[serde(alias = "key")]
    keys: Option<Keys>,
    /// Marks a line of `--report-acks`.
    acked: Option<bool>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "`keys` is neither a string nor a list of strings")]
enum Keys {
    Joined(String),
    List(Vec<String>),
}

/// The message in `line`, for `topic`. None if the line reports an ack.
pub(super) fn message(line: &[u8], topic: &Arc<str>) -> Result<Option<Message>, Box<dyn Error>> {
    let object: MessageObject = serde_json::from_slice(line).map_err(|error| {
        let error = error.to_string().replace(" at line 1 column ", " at column ");
        format!("it is not one message in JSON: {error}")
    })?;
    let body = match (object.body, object.body_base64) {
        (Some(text), None) => text.into_bytes(),
        (None, Some(text)) => BASE64_STANDARD
            .decode(text)
            .map_err(|error| format!("`body_base64` is not in base64: {error}"))?,
        (None, None) if object.acked.is_some() => return Ok(None),
        _ => return Err("it needs either `body` or `body_base64`".into()),
    };
    let mut properties = object.properties.unwrap_or_default();
    let message = Message::new(Arc::clone(topic), body).with_flag(object.flag.unwrap_or(0));
    let mut message = match object.keys.or(properties.remove("KEYS").map(Keys::Joined)) {
        Some(Keys::Joined(keys)) => message.with_keys(keys.split(' ').filter(|key| !key.is_empty())),
        Some(Keys::List(keys)) => message.with_keys(keys),
        None => message,
    };
    if let Some(tag) = object.tag.or(properties.remove("TAGS")) {
        message = message.with_tag(tag);
    }
    if let Some(key) = properties.remove("__SHARDINGKEY") {
        message = message.with_sharding_key(key)?;
    }
    for (name, value) in properties {
        match message.set_property(name, value) {
            // They belong to the original: its id, delay, transaction and deliveries.
            Ok(()) | Err(MessageError::PropertyReserved { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Some(message))
}
