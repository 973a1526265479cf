//! Maps whose keys are queues. Apache's JSON library writes each key as an object, which is not JSON:
//! `{{"queueId":0,…}:5}`.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::json::QueueName;

/// A value for each queue. For serde, a key is a string with the JSON of the queue, which is what
/// [`JsonBody::parse`](super::json::JsonBody::parse) makes of it. A body with such a map is written by
/// [`to_json_with_object_keys`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueMap<V>(pub(crate) BTreeMap<QueueName, V>);

impl<V> FromIterator<(QueueName, V)> for QueueMap<V> {
    fn from_iter<I: IntoIterator<Item = (QueueName, V)>>(entries: I) -> Self {
        Self(entries.into_iter().collect())
    }
}

impl<V: Serialize> Serialize for QueueMap<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let keys: Result<Vec<_>, _> = self.0.keys().map(serde_json::to_string).collect();
        serializer.collect_map(keys.map_err(ser::Error::custom)?.into_iter().zip(self.0.values()))
    }
}

impl<'de, V: Deserialize<'de>> Deserialize<'de> for QueueMap<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut entries = BTreeMap::new();
        for (key, value) in BTreeMap::<String, V>::deserialize(deserializer)? {
            entries.insert(serde_json::from_str(&key).map_err(de::Error::custom)?, value);
        }
        Ok(Self(entries))
    }
}

/// Writes `body` with the keys of its [`QueueMap`]s as objects. No other key may begin with a brace.
pub(super) fn to_json_with_object_keys(body: &impl Serialize) -> Bytes {
    let standard = serde_json::to_string(body).expect("such a body can always be written");
    let mut rest = standard.as_str();
    let mut json = String::with_capacity(standard.len());
    while let Some(start) = rest.find('"') {
        let mut strings = serde_json::Deserializer::from_str(&rest[start..]).into_iter::<String>();
        let text = strings.next().and_then(Result::ok).expect("outside of a string, a quote begins one");
        let (written, behind) = rest.split_at(start + strings.byte_offset());
        if text.starts_with('{') && behind.starts_with(':') {
            json.extend([&written[..start], &text]);
        } else {
            json.push_str(written);
        }
        rest = behind;
    }
    (json + rest).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::json::JsonBody;

    type Nested = BTreeMap<String, QueueMap<String>>;

    impl JsonBody for Nested {}

    #[test]
    fn only_the_keys_are_written_as_objects_and_are_read_back() {
        let queue = |broker: &str| QueueName { broker_name: broker.into(), queue_id: 1, topic: "T".into() };
        let map = [(queue("a"), r#"{"x":"#.to_owned()), (queue("b\"é"), String::new())];
        let body =
            Nested::from([("empty".into(), QueueMap::default()), ("full".into(), map.into_iter().collect())]);
        let expected = concat!(
            r#"{"empty":{},"full":{{"brokerName":"a","queueId":1,"topic":"T"}:"{\"x\":","#,
            r#"{"brokerName":"b\"é","queueId":1,"topic":"T"}:""}}"#
        );
        assert_eq!(to_json_with_object_keys(&body), expected);
        assert_eq!(Nested::parse(expected.as_bytes()).unwrap(), body);
    }

    #[test]
    fn a_key_that_is_no_queue_is_an_error_that_names_what_it_lacks() {
        let error = Nested::parse(br#"{"m":{{"brokerName":"a","topic":"T"}:""}}"#).unwrap_err();
        assert!(error.to_string().contains("queueId"), "{error}");
    }
}
