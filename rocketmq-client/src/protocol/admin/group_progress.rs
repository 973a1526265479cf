//! How far a consumer group has read at a broker. Neither request creates the group.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Serialize};

use crate::protocol::{
    code,
    json::{JsonBody, Parsed, QueueName},
    operation::Operation,
    queue_map::{QueueMap, to_json_with_object_keys},
};

/// Asks for offsets (`GetConsumeStatsRequestHeader`). While the group has members, topics to which they do
/// not subscribe are left out.
#[derive(Debug)]
pub(crate) struct GetConsumeStats<'a> {
    pub(crate) group: &'a str,
    /// `None` for all topics in which the group has an offset.
    pub(crate) topic: Option<&'a str>,
}

impl Header for GetConsumeStats<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("consumerGroup", self.group);
        fields.opt_str("topic", self.topic);
    }
}

impl Operation for GetConsumeStats<'_> {
    const CODE: Code = code::GET_CONSUME_STATS;
    type Response = Parsed<ConsumeStats>;

    #[inline]
    fn decode_response(response: &Command) -> Option<Self::Response> {
        (response.code() == Code::SUCCESS).then(|| ConsumeStats::parse(response.body()))
    }
}

/// The body of the response (`ConsumeStats`).
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConsumeStats {
    pub(crate) offset_table: QueueMap<QueueStats>,
    /// The messages per second that the broker has delivered to the group, over the last minute.
    #[serde(default)]
    pub(crate) consume_tps: f64,
}

impl JsonBody for ConsumeStats {
    fn to_json(&self) -> Bytes {
        to_json_with_object_keys(self)
    }
}

/// `OffsetWrapper`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueStats {
    /// The queue's end offset.
    pub(crate) broker_offset: i64,
    /// The committed offset. Without one it is 0, or -1 in a static topic.
    pub(crate) consumer_offset: i64,
    /// The next offset of the group's last pull or POP, if that is after the committed one. Brokers before
    /// 5.0 do not track it.
    #[serde(default)]
    pub(crate) pull_offset: i64,
}

/// Asks for the times of the writable queues of a topic (`QueryConsumeTimeSpanRequestHeader`).
#[derive(Debug)]
pub(crate) struct GetTimeSpans<'a> {
    pub(crate) group: &'a str,
    pub(crate) topic: &'a str,
}

impl Header for GetTimeSpans<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("group", self.group);
        fields.str("topic", self.topic);
    }
}

impl Operation for GetTimeSpans<'_> {
    const CODE: Code = code::QUERY_CONSUME_TIME_SPAN;
    type Response = Parsed<TimeSpans>;

    #[inline]
    fn decode_response(response: &Command) -> Option<Self::Response> {
        (response.code() == Code::SUCCESS).then(|| TimeSpans::parse(response.body()))
    }
}

/// The body of the response (`QueryConsumeTimeSpanBody`).
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TimeSpans {
    pub(crate) consume_time_span_set: Vec<TimeSpan>,
}

impl JsonBody for TimeSpans {}

impl TimeSpans {
    /// By queue id, the age of the oldest stored message that is not committed.
    pub(crate) fn ages(&self) -> BTreeMap<i32, Duration> {
        let stored = self.consume_time_span_set.iter().filter(|span| span.min_time_stamp > 0);
        stored.map(|span| (span.message_queue.queue_id, span.age())).collect()
    }
}

/// `QueueTimeSpan`. Times are milliseconds since 1970, and -1 for a message that is not stored.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TimeSpan {
    pub(crate) message_queue: QueueName,
    /// The time of the first message.
    pub(crate) min_time_stamp: i64,
    /// The age of the message at the committed offset. 0 if there is no lag.
    pub(crate) delay_time: i64,
}

impl TimeSpan {
    /// Whether the group has a lag, and there is no message at its offset. The broker has then subtracted -1
    /// from the current time, which exceeds any plausible age.
    pub(crate) const fn lacks_next_message(&self) -> bool {
        self.delay_time > 1_000_000_000_000
    }

    fn age(&self) -> Duration {
        // If the message at the offset has expired, the first stored message is the next one.
        let ms = if self.lacks_next_message() {
            self.delay_time - 1 - self.min_time_stamp
        } else {
            self.delay_time
        };
        Duration::from_millis(ms.try_into().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_behind_expired_messages_is_the_age_of_the_first_stored_one() {
        let now = 1_800_000_000_000;
        let spans = [(0, now - 900, 70), (1, now - 900, now + 1), (2, -1, now + 1), (3, now, -5)];
        let spans = spans.map(|(queue_id, min_time_stamp, delay_time)| TimeSpan {
            message_queue: QueueName { broker_name: "b".into(), queue_id, topic: "t".into() },
            min_time_stamp,
            delay_time,
        });
        let expected = [(0, 70), (1, 900), (3, 0)].map(|(id, ms)| (id, Duration::from_millis(ms)));
        assert_eq!(TimeSpans { consume_time_span_set: spans.into() }.ages(), expected.into());
    }
}
