//! The offsets to which an operator has reset a consumer group.

use std::sync::Arc;

use rocketmq_transport::Command;
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    message::{namespace::Namespace, queue::MessageQueue},
    protocol::json::QueueName,
};

/// The request of a broker that leaves a reset to the consumers (`ResetOffsetRequestHeader`, `ResetOffsetBody`).
#[derive(Debug)]
pub(crate) struct ResetOffsets {
    pub(crate) group: String,
    pub(crate) offsets: Vec<QueueOffset>,
}

/// The new offset of a queue.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct QueueOffset {
    #[serde(flatten)]
    pub(crate) queue: QueueName,
    pub(crate) offset: i64,
}

impl ResetOffsets {
    /// `None` if the request is malformed.
    pub(crate) fn decode(request: &Command) -> Option<Self> {
        let offsets = offset_table(str::from_utf8(request.body()).ok()?)?;
        Some(Self { group: request.require("group").ok()?, offsets })
    }

    /// The new offsets of the queues of `topic`.
    pub(crate) fn of_topic(
        &self,
        topic: &Arc<str>,
        namespace: &Namespace,
    ) -> impl Iterator<Item = (MessageQueue, i64)> {
        self.offsets.iter().filter_map(|QueueOffset { queue, offset }| {
            let id =
                u32::try_from(queue.queue_id).ok().filter(|_| queue.topic == namespace.qualify(topic))?;
            Some((MessageQueue::new(Arc::clone(topic), &*queue.broker_name, id), *offset))
        })
    }
}

/// The table is a map whose keys are objects, which is not JSON. It is a list if the operator has asked for the form of C++ clients.
fn offset_table(body: &str) -> Option<Vec<QueueOffset>> {
    let table = after(body.split_once(r#""offsetTable""#)?.1, ':')?;
    let Some(mut rest) = after(table, '{') else { return Some(value(table)?.0) };
    let mut offsets = Vec::new();
    while after(rest, '}').is_none() {
        let (queue, behind_key) = value(rest)?;
        let (offset, behind_entry) = value(after(behind_key, ':')?)?;
        offsets.push(QueueOffset { queue, offset });
        rest = after(behind_entry, ',').unwrap_or(behind_entry);
    }
    Some(offsets)
}

fn after(text: &str, token: char) -> Option<&str> {
    text.trim_start().strip_prefix(token)
}

/// The value at the start of `text`, and the rest.
fn value<T: DeserializeOwned>(text: &str) -> Option<(T, &str)> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    Some((values.next()?.ok()?, text.get(values.byte_offset()..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_the_table_are_read_and_none_that_is_cut_short() {
        let map = r#"{"offsetTable":{{"brokerName":"b","queueId":0,"topic":"T"}:5, {"brokerName":"b","queueId":1,"topic":"T"}:6}}"#;
        let list = r#"{"offsetTable":[{"brokerName":"b","offset":5,"queueId":0,"topic":"T"},
            {"brokerName":"b","offset":6,"queueId":1,"topic":"T"}]}"#;
        let expected = [(0, 5), (1, 6)].map(|(queue_id, offset)| QueueOffset {
            queue: QueueName { broker_name: "b".into(), queue_id, topic: "T".into() },
            offset,
        });
        for body in [map, list] {
            assert_eq!(offset_table(body).unwrap(), expected);
            assert!((0..body.len() - 1).all(|end| offset_table(&body[..end]).is_none()));
        }
    }
}
