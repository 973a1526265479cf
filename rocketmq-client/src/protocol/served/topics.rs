//! What a broker says about a topic: its settings and times.

use rocketmq_transport::{Fields, Header};
use serde::{Deserialize, Serialize};

use crate::protocol::json::JsonBody;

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
