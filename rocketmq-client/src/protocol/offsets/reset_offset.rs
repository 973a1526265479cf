//! Resetting a consumer group's offsets: the admin request, and the broker's notification to members.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use rocketmq_transport::{Code, Command, Fields, Header, Language};
use serde::{Deserialize, Serialize};

use crate::{
    compatibility::{Feature, ServerVersion},
    message::{namespace::Namespace, queue::MessageQueue},
    protocol::{
        code,
        json::{JsonBody, QueueName},
        operation::Operation,
        queue_map::{QueueMap, to_json_with_object_keys},
    },
};

/// The request of the operator (`ResetOffsetRequestHeader`). A broker with `useServerSideResetOffset` stores
/// the offsets. Others only pass them on to the members.
#[derive(Debug)]
pub(crate) struct RequestReset<'a> {
    pub(crate) group: &'a str,
    pub(crate) topic: &'a str,
    /// Milliseconds since 1970, or [`LATEST`](Self::LATEST).
    pub(crate) timestamp: i64,
    /// The id of one queue and its new offset, in place of the time.
    ///
    /// A broker that only forwards resets ignores both values. For each queue, it sends the offset at the
    /// timestamp, or the committed offset if that is lower.
    pub(crate) only: Option<(i32, i64)>,
}

impl RequestReset<'_> {
    pub(crate) const LATEST: i64 = -1;
}

impl Header for RequestReset<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("group", self.group);
        fields.str("topic", self.topic);
        fields.int("timestamp", self.timestamp);
        // Allows a move forward.
        fields.bool("isForce", self.only.is_none());
        if let Some((queue_id, offset)) = self.only {
            fields.int("queueId", queue_id.into());
            fields.int("offset", offset);
        }
    }

    /// Brokers choose the offset format by the client's language, and fail on a language that they do not
    /// know.
    fn language(&self) -> Language {
        Language::Other
    }
}

impl Operation for RequestReset<'_> {
    const CODE: Code = code::INVOKE_BROKER_TO_RESET_OFFSET;
    type Response = ResetResponse;

    fn decode_response(response: &Command) -> Option<Self::Response> {
        match response.code() {
            Code::SUCCESS => offset_table(str::from_utf8(response.body()).ok()?).map(ResetResponse::Accepted),
            code::CONSUMER_NOT_ONLINE => Some(ResetResponse::NoMembers),
            Code::SYSTEM_ERROR if response.remark()?.ends_with("> not exist") => {
                Some(ResetResponse::NoOffset)
            }
            _ => None,
        }
    }
}

/// The response to a [`RequestReset`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ResetResponse {
    /// The offsets are stored, or were passed on.
    Accepted(Vec<QueueOffset>),
    /// Nothing was done, because there is no member to pass them on to.
    NoMembers,
    /// Nothing was done, because a queue has no committed offset.
    NoOffset,
}

/// The request of a broker that leaves a reset to the consumers (`ResetOffsetRequestHeader`,
/// `ResetOffsetBody`).
#[derive(Debug)]
pub(crate) struct ResetOffsets {
    pub(crate) group: String,
    offsets: Vec<QueueOffset>,
    near: Option<SystemTime>,
}

/// The reset of one queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OffsetReset {
    pub(crate) offset: i64,
    /// The requested reset time, if the broker's search by time is only approximate.
    pub(crate) near: Option<SystemTime>,
}

/// The new offset of a queue.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueueOffset {
    #[serde(flatten)]
    pub(crate) queue: QueueName,
    pub(crate) offset: i64,
}

impl ResetOffsets {
    /// `None` if the request is malformed.
    pub(crate) fn decode(request: &Command) -> Option<Self> {
        let offsets = offset_table(str::from_utf8(request.body()).ok()?)?;
        // 0 and -1 stand for the ends of a queue.
        let time_ms = request.require("timestamp").ok().filter(|time_ms| *time_ms > 0);
        let near = time_ms
            .filter(|_| ServerVersion(request.version()).lacks(Feature::EXACT_SEARCH))
            .and_then(|time_ms| UNIX_EPOCH.checked_add(Duration::from_millis(time_ms)));
        Some(Self { group: request.require("group").ok()?, offsets, near })
    }

    /// The new offsets of the queues of `topic`.
    pub(crate) fn of_topic(
        &self,
        topic: &Arc<str>,
        namespace: &Namespace,
    ) -> impl Iterator<Item = (MessageQueue, OffsetReset)> {
        self.offsets.iter().filter_map(|QueueOffset { queue, offset }| {
            let id =
                u32::try_from(queue.queue_id).ok().filter(|_| queue.topic == namespace.qualify(topic))?;
            Some((
                MessageQueue::new(Arc::clone(topic), &*queue.broker_name, id),
                OffsetReset { offset: *offset, near: self.near },
            ))
        })
    }
}

fn offset_table(body: &str) -> Option<Vec<QueueOffset>> {
    Some(match ResetBody::parse(body.as_bytes()).ok()?.offset_table {
        OffsetTable::Map(map) => {
            map.0.into_iter().map(|(queue, offset)| QueueOffset { queue, offset }).collect()
        }
        OffsetTable::List(list) => list,
    })
}

/// `ResetOffsetBody`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResetBody {
    offset_table: OffsetTable,
}

impl ResetBody {
    #[cfg(feature = "embedded-broker")]
    pub(crate) const fn of(offsets: QueueMap<i64>) -> Self {
        Self { offset_table: OffsetTable::Map(offsets) }
    }
}

impl JsonBody for ResetBody {
    fn to_json(&self) -> Bytes {
        to_json_with_object_keys(self)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum OffsetTable {
    Map(QueueMap<i64>),
    /// The format used if the admin tool asked for the C++ client's format.
    List(Vec<QueueOffset>),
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
