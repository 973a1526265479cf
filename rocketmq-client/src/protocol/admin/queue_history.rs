//! Where the queues of a static topic have been. Routes show only where they are now.

use std::collections::BTreeMap;

use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Serialize};

use crate::protocol::{
    code,
    json::{JsonBody, Parsed, null_as_default},
    operation::Operation,
};

/// Asks for the settings of a topic with the mapping of its queues (`GetTopicConfigRequestHeader`).
#[derive(Debug)]
pub(crate) struct GetQueueHistory<'a> {
    pub(crate) topic: &'a str,
}

impl Header for GetQueueHistory<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", self.topic);
        fields.bool("lo", true);
    }
}

impl Operation for GetQueueHistory<'_> {
    const CODE: Code = code::GET_TOPIC_CONFIG;
    type Response = Parsed<QueueHistory>;

    fn decode_response(response: &Command) -> Option<Self::Response> {
        (response.code() == Code::SUCCESS).then(|| QueueHistory::parse(response.body()))
    }
}

/// The body of the response (`TopicConfigAndQueueMapping`).
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct QueueHistory {
    #[serde(deserialize_with = "null_as_default")]
    mapping_detail: MappingDetail,
}

impl JsonBody for QueueHistory {}

impl QueueHistory {
    /// Whether the broker's physical queue `id` is the whole of the topic's queue `id`, with the same
    /// offsets.
    pub(crate) fn is_physical(&self, id: u32) -> bool {
        let parts = self.mapping_detail.hosted_queues.get(&id.into());
        matches!(parts.map(Vec::as_slice), Some([only])
            if only.queue_id == i64::from(id) && only.logic_offset == only.start_offset)
    }
}

/// `TopicQueueMappingDetail`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct MappingDetail {
    /// By the id in the topic, the parts of each queue that is or was at this broker. Each move adds a part.
    hosted_queues: BTreeMap<i64, Vec<QueuePart>>,
}

/// A part of a queue, which one physical queue stores (`LogicQueueMappingItem`).
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct QueuePart {
    /// The id of the physical queue.
    queue_id: i64,
    /// The offset of the part's first message in the topic's queue.
    logic_offset: i64,
    /// Its offset in the physical queue.
    start_offset: i64,
}
