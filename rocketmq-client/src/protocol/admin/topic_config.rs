//! Reading topic settings from a broker. Unlike a route, they are not masked by the broker's own permissions.

use std::collections::BTreeMap;

use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Serialize};

use crate::{
    compatibility::Feature,
    protocol::{
        code,
        json::{JsonBody, Parsed, null_as_default},
        operation::Operation,
    },
};

/// The settings of a topic (`TopicConfig`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct TopicConfigBody {
    pub(crate) topic_name: String,
    pub(crate) read_queue_nums: i32,
    pub(crate) write_queue_nums: i32,
    /// Permission bits: 4 read, 2 write, 1 inherit.
    pub(crate) perm: i32,
    pub(crate) topic_sys_flag: i32,
    pub(crate) order: bool,
    /// Since 5.0.
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) attributes: BTreeMap<String, String>,
}

impl TopicConfigBody {
    /// Whether brokers keep the last message of each key, in a log that does not expire.
    pub(crate) fn is_compacted(&self) -> bool {
        self.attributes.get("cleanup.policy").is_some_and(|policy| policy == "COMPACTION")
    }

    /// Whether brokers store a batch from Java's producer as one record.
    pub(crate) fn stores_batches(&self) -> bool {
        self.attributes.get("queue.type").is_some_and(|kind| kind == "BatchCQ")
    }
}

impl JsonBody for TopicConfigBody {}

/// Asks for the settings of one topic (`GetTopicConfigRequestHeader`).
#[derive(Debug)]
pub(crate) struct GetTopicConfig<'a> {
    pub(crate) topic: &'a str,
}

impl Header for GetTopicConfig<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", self.topic);
    }
}

impl Operation for GetTopicConfig<'_> {
    const CODE: Code = code::GET_TOPIC_CONFIG;
    const FEATURE: Option<&'static Feature> = Some(Feature::TOPIC_SETTINGS);
    /// `None` if the broker does not have the topic.
    type Response = Parsed<Option<TopicConfigBody>>;

    #[inline]
    fn decode_response(response: &Command) -> Option<Self::Response> {
        match response.code() {
            Code::SUCCESS => Some(TopicConfigBody::parse(response.body()).map(Some)),
            code::TOPIC_NOT_EXIST => Some(Ok(None)),
            _ => None,
        }
    }
}

/// Asks for the settings of all topics.
#[derive(Debug)]
pub(crate) struct GetAllTopicConfigs;

impl Header for GetAllTopicConfigs {
    fn write(&self, _: &mut Fields<'_>) {}
}

impl Operation for GetAllTopicConfigs {
    const CODE: Code = code::GET_ALL_TOPIC_CONFIG;
    type Response = Parsed<AllTopicConfigs>;

    #[inline]
    fn decode_response(response: &Command) -> Option<Self::Response> {
        (response.code() == Code::SUCCESS).then(|| AllTopicConfigs::parse(response.body()))
    }
}

/// `TopicConfigSerializeWrapper`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AllTopicConfigs {
    pub(crate) topic_config_table: BTreeMap<String, TopicConfigBody>,
}

impl JsonBody for AllTopicConfigs {}
