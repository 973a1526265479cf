//! The running info of one consumer group member. The broker forwards an admin tool's request to the member,
//! and relays the response.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Deserializer, Serialize, de};

use crate::protocol::{
    code,
    heartbeat::{ConsumerData, SubscriptionData},
    json::{JsonBody, Parsed, QueueName, number},
    operation::Operation,
    queue_map::{QueueMap, to_json_with_object_keys},
};

/// The request of the operator (`GetConsumerRunningInfoRequestHeader`).
#[derive(Debug)]
pub(crate) struct GetRunningInfo<'a> {
    pub(crate) group: &'a str,
    pub(crate) client_id: &'a str,
}

impl Header for GetRunningInfo<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("consumerGroup", self.group);
        fields.str("clientId", self.client_id);
        fields.bool("jstackEnable", false);
    }
}

impl Operation for GetRunningInfo<'_> {
    const CODE: Code = code::GET_CONSUMER_RUNNING_INFO;
    type Response = Parsed<RunningInfo>;

    #[inline]
    fn decode_response(response: &Command) -> Option<Self::Response> {
        (response.code() == Code::SUCCESS).then(|| RunningInfo::parse(response.body()))
    }
}

/// The response to `GET_CONSUMER_RUNNING_INFO` (`ConsumerRunningInfo`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RunningInfo {
    /// The settings. Java's tools only find values that are strings, but other clients also send numbers.
    pub(crate) properties: BTreeMap<String, serde_json::Value>,
    pub(crate) subscription_set: Vec<SubscriptionData>,
    pub(crate) mq_table: QueueMap<QueueProgress>,
    /// The queues that a Java member reads with POP, in a form that this crate does not interpret.
    #[serde(skip_serializing)]
    pub(crate) mq_pop_table: serde_json::Value,
    /// By topic.
    pub(crate) status_table: BTreeMap<String, TopicRates>,
}

impl RunningInfo {
    /// Creates the minimum that Java's tools need: the member's registration and its start time.
    pub(crate) fn new(registered: ConsumerData, begun: SystemTime) -> Self {
        let mut info = Self { subscription_set: registered.subscription_data_set, ..Self::default() };
        let begun_ms = begun.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        info.set("PROP_CLIENT_VERSION", concat!("rust-", env!("CARGO_PKG_VERSION")));
        info.set("PROP_CONSUME_TYPE", registered.consume_type);
        info.set("PROP_CONSUMER_START_TIMESTAMP", begun_ms);
        info.set("consumeFromWhere", registered.consume_from_where);
        info.set("consumerGroup", registered.group_name);
        info.set("messageModel", registered.message_model);
        info
    }

    /// The property with this name, if it is a string.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.properties.get(name)?.as_str()
    }

    pub(crate) fn set(&mut self, name: impl Into<String>, value: impl ToString) {
        self.properties.insert(name.into(), value.to_string().into());
    }

    /// The queues assigned to the member whose locks it has not acquired yet. Only members of this crate
    /// report them.
    pub(crate) fn awaited_queues(&self) -> impl Iterator<Item = QueueName> {
        self.properties.keys().filter_map(|key| {
            let (topic, place) = key.strip_prefix(AWAITED)?.split_once('@')?;
            let (broker, id) = place.rsplit_once(':')?;
            Some(QueueName { broker_name: broker.into(), queue_id: id.parse().ok()?, topic: topic.into() })
        })
    }

    /// Whether the member reports the resets that it follows.
    pub(crate) fn reports_resets(&self) -> bool {
        self.properties.get(REPORTS_RESETS).is_some_and(|value| value == "true")
    }

    /// The offset of the last reset that the member has followed in `queue`, and how long ago that was.
    pub(crate) fn followed_reset(&self, queue: &QueueName) -> Option<(i64, Duration)> {
        let (offset, age_ms) = self.get(&reset_key(queue))?.split_once(',')?;
        Some((offset.parse().ok()?, Duration::from_millis(age_ms.parse().ok()?)))
    }
}

/// The property in which a member of this crate reports the last reset that it has followed since it took
/// `queue`. The value is `<offset>,<age in ms>`. Other versions rely on both formats.
pub(crate) fn reset_key(queue: &QueueName) -> String {
    format!("reset:{}@{}:{}", queue.topic, queue.broker_name, queue.queue_id)
}

/// The property that a member of this crate sets while it waits for the lock of `queue`. Other versions rely
/// on the format.
pub(crate) fn awaited_key(queue: &QueueName) -> String {
    format!("{AWAITED}{}@{}:{}", queue.topic, queue.broker_name, queue.queue_id)
}

const AWAITED: &str = "awaitsLock:";

/// The property that is `true` if the member sets the [`reset_key`] properties.
pub(crate) const REPORTS_RESETS: &str = "reportsResets";

impl JsonBody for RunningInfo {
    fn to_json(&self) -> Bytes {
        to_json_with_object_keys(self)
    }
}

/// A queue that the member owns (`ProcessQueueInfo`). "Cached" messages are fetched and not finished. Times
/// are milliseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct QueueProgress {
    /// The offset that the member would commit now. -1 if it has none yet.
    #[serde(deserialize_with = "offset")]
    pub(crate) commit_offset: i64,
    #[serde(deserialize_with = "offset")]
    pub(crate) cached_msg_min_offset: i64,
    #[serde(deserialize_with = "offset")]
    pub(crate) cached_msg_max_offset: i64,
    #[serde(deserialize_with = "number")]
    pub(crate) cached_msg_count: u64,
    #[serde(rename = "cachedMsgSizeInMiB", deserialize_with = "number")]
    pub(crate) cached_msg_mib: usize,
    pub(crate) locked: bool,
    /// Whether the member is giving up the queue.
    #[serde(rename = "droped")]
    pub(crate) dropped: bool,
    #[serde(deserialize_with = "number")]
    pub(crate) last_lock_timestamp: i64,
    #[serde(deserialize_with = "number")]
    pub(crate) last_pull_timestamp: i64,
    #[serde(deserialize_with = "number")]
    pub(crate) last_consume_timestamp: i64,
}

/// Reads an offset. C++ members, and Python's built on them, write it as unsigned, so -1 arrives as 2^64 - 1.
fn offset<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    let offset: i128 = number(deserializer)?;
    i64::try_from(offset).or_else(|_| u64::try_from(offset).map(u64::cast_signed)).map_err(de::Error::custom)
}

/// The averages of a topic over the last minute (`ConsumeStatus`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TopicRates {
    /// The duration of a pull that has returned messages.
    #[serde(rename = "pullRT", deserialize_with = "number")]
    pub(crate) pull_ms: f64,
    #[serde(rename = "pullTPS", deserialize_with = "number")]
    pub(crate) pulled_per_second: f64,
    #[serde(rename = "consumeRT", deserialize_with = "number")]
    pub(crate) process_ms: f64,
    #[serde(rename = "consumeOKTPS", deserialize_with = "number")]
    pub(crate) succeeded_per_second: f64,
    #[serde(rename = "consumeFailedTPS", deserialize_with = "number")]
    pub(crate) failed_per_second: f64,
    #[serde(rename = "consumeFailedMsgs", deserialize_with = "number")]
    pub(crate) failed_in_last_hour: u64,
}

/// The response to `GET_CONSUMER_STATUS_FROM_CLIENT` (`GetConsumerStatusBody`): the offsets of the member's
/// queues of one topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct MemberOffsets {
    pub(crate) message_queue_table: QueueMap<i64>,
}

impl JsonBody for MemberOffsets {
    fn to_json(&self) -> Bytes {
        to_json_with_object_keys(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quoted_numbers_of_a_cpp_member_are_read() {
        let body = br#"{"mqTable":{{
            "brokerName" : "a", "queueId" : 2, "topic" : "t"
        }:{"commitOffset" : "-1", "cachedMsgCount" : 3, "lastPullTimestamp" : "1700000000000"}
        },"statusTable":{"t":{"pullRT":"0.5","pullTPS":2,"consumeFailedMsgs":"4"}},
        "subscriptionSet":[{"subString":"*","subVersion":"17","topic":"t"}]}"#;
        let info = RunningInfo::parse(body).unwrap();
        let (queue, progress) = info.mq_table.0.first_key_value().unwrap();
        assert_eq!((queue.queue_id, progress.commit_offset, progress.cached_msg_count), (2, -1, 3));
        assert_eq!((info.status_table["t"].pull_ms, info.subscription_set[0].sub_version), (0.5, 17));
    }
}
