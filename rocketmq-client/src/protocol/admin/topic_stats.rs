//! The offsets of all queues of a topic at a broker.

use bytes::Bytes;
use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Serialize};

use crate::protocol::{
    code,
    json::{JsonBody, Parsed},
    operation::Operation,
    queue_map::{QueueMap, to_json_with_object_keys},
};

/// The header of the request (`GetTopicStatsInfoRequestHeader`).
#[derive(Debug)]
pub(crate) struct GetTopicStats<'a> {
    pub(crate) topic: &'a str,
}

impl Header for GetTopicStats<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", self.topic);
    }
}

impl Operation for GetTopicStats<'_> {
    const CODE: Code = code::GET_TOPIC_STATS_INFO;
    /// Empty if the broker does not have the topic.
    type Response = Parsed<TopicStats>;

    #[inline]
    fn decode_response(response: &Command) -> Option<Self::Response> {
        match response.code() {
            Code::SUCCESS => Some(TopicStats::parse(response.body())),
            code::TOPIC_NOT_EXIST => Some(Ok(TopicStats::default())),
            _ => None,
        }
    }
}

/// The body of the response (`TopicStatsTable`).
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopicStats {
    pub(crate) offset_table: QueueMap<QueueOffsets>,
}

impl JsonBody for TopicStats {
    fn to_json(&self) -> Bytes {
        to_json_with_object_keys(self)
    }
}

/// The first and the next offset of a queue (`TopicOffset`).
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueOffsets {
    pub(crate) min_offset: i64,
    /// The queue's end offset.
    pub(crate) max_offset: i64,
    /// When the last message was stored, in milliseconds since the Unix epoch. 0 if there is none.
    pub(crate) last_update_timestamp: i64,
}
