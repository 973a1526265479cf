//! What a broker says about a topic: its settings, offsets and times.

use bytes::Bytes;
use rocketmq_transport::{Fields, Header};
use serde::{Deserialize, Serialize};

use crate::protocol::json::{JsonBody, QueueName};

/// The body of the response (`TopicStatsTable`). The header of the request has the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TopicStats {
    pub(crate) offsets: Vec<(QueueName, QueueOffsets)>,
}

/// The first and the next offset of a queue (`TopicOffset`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueOffsets {
    pub(crate) min_offset: i64,
    /// The offset of the next message.
    pub(crate) max_offset: i64,
    /// When the last message was stored, in milliseconds since the Unix epoch. 0 if there is none.
    pub(crate) last_update_timestamp: i64,
}

impl TopicStats {
    /// The body as brokers send it. It is not valid JSON: its keys are objects, which Java's parser requires.
    pub(crate) fn to_json_with_object_keys(&self) -> Bytes {
        let json = |value: Result<String, _>| value.expect("names and numbers");
        let entry = |(queue, offsets): &(QueueName, QueueOffsets)| {
            format!("{}:{}", json(serde_json::to_string(queue)), json(serde_json::to_string(offsets)))
        };
        let entries: Vec<_> = self.offsets.iter().map(entry).collect();
        format!(r#"{{"offsetTable":{{{}}}}}"#, entries.join(",")).into()
    }
}

/// The body of the response (`TopicConfigAndQueueMapping`). The header of the request has the topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopicSettings {
    pub(crate) topic_name: String,
    pub(crate) read_queue_nums: i32,
    pub(crate) write_queue_nums: i32,
    /// Permission bits: 4 read, 2 write.
    pub(crate) perm: i32,
    pub(crate) topic_sys_flag: i32,
    pub(crate) order: bool,
}

impl JsonBody for TopicSettings {}

/// The header of the response. That of the request is an [`OffsetRequest`](crate::protocol::offsets::offset::OffsetRequest).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EarliestTime {
    /// Milliseconds since the Unix epoch. -1 for a queue without messages.
    pub(crate) timestamp: i64,
}

impl Header for EarliestTime {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.int("timestamp", self.timestamp);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_are_objects() {
        let queue = QueueName { broker_name: "b".into(), queue_id: 1, topic: "t".into() };
        let offsets = QueueOffsets { min_offset: 0, max_offset: 2, last_update_timestamp: 3 };
        let one = r#"{"brokerName":"b","queueId":1,"topic":"t"}:{"minOffset":0,"maxOffset":2,"lastUpdateTimestamp":3}"#;
        let stats = |offsets| TopicStats { offsets }.to_json_with_object_keys();
        assert_eq!(stats(vec![]), r#"{"offsetTable":{}}"#);
        let two = vec![(queue.clone(), offsets), (queue, offsets)];
        assert_eq!(stats(two), format!(r#"{{"offsetTable":{{{one},{one}}}}}"#));
    }
}
