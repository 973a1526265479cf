//! The send-back request, which asks a broker to copy one of its messages to the group's retry topic or
//! dead-letter queue.
//!
//! The request only names a position in one server's commit log. The broker reports success even if it has
//! copied another message or stored nothing, and before the copy is replicated. Consumers therefore send a
//! copy themselves (`cluster/requests/message_copy.rs`). They use a send-back only if the copy is refused for
//! a reason other than overload, and after two checks at the master: of the position (`log_position.rs`), and
//! of the group's retry queues (`retry_queues.rs`).

use std::{borrow::Cow, time::Duration};

use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

use crate::protocol::{
    code,
    operation::{DecodeHeader, Operation},
};

/// The header of the request (`ConsumerSendMsgBackRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SendBack<'a> {
    pub(crate) group: Cow<'a, str>,
    /// The offset of the message in the log of the broker.
    pub(crate) log_offset: i64,
    /// The level of the delay before the next delivery, or [`DEAD_LETTER`](SendBack::DEAD_LETTER).
    pub(crate) delay_level: i32,
    /// A message with this many retries becomes a dead letter. `None` for the setting of the group.
    pub(crate) max_retries: Option<i32>,
    /// The id and the topic of the message, which appear in the broker's log.
    pub(crate) message_id: Cow<'a, str>,
    pub(crate) topic: Cow<'a, str>,
    /// The name of the broker, which proxies require.
    pub(crate) broker: Cow<'a, str>,
}

impl SendBack<'static> {
    /// The level that sends a message to the group's dead-letter queue.
    pub(crate) const DEAD_LETTER: i32 = -1;
    /// The level that lets the broker choose a delay that grows with each retry.
    pub(crate) const GROWING_DELAY: i32 = 0;

    /// The level with which a broker delays a message that has had `retries`, if the request has `level`.
    pub(crate) const fn effective_level(level: i32, retries: i32) -> i32 {
        if level == Self::GROWING_DELAY { retries.saturating_add(3) } else { level }
    }

    /// The first of the default levels that is at least `delay`, or else the last one.
    pub(crate) fn level_of(delay: Duration) -> i32 {
        let seconds = [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1_200, 1_800, 3_600];
        seconds.into_iter().fold(1, |level, seconds| level + i32::from(Duration::from_secs(seconds) < delay))
    }
}

impl DecodeHeader for SendBack<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [group, log_offset, delay_level, max_retries] =
            command.select(["group", "offset", "delayLevel", "maxReconsumeTimes"]);
        let [message_id, topic, broker] = command.select(["originMsgId", "originTopic", "bname"]);
        Ok(Self {
            group: Cow::Owned(group.require()?),
            log_offset: log_offset.require()?,
            delay_level: delay_level.require()?,
            max_retries: max_retries.value().and_then(|value| value.parse().ok()),
            message_id: Cow::Owned(message_id.into_value().unwrap_or_default().into_owned()),
            topic: Cow::Owned(topic.into_value().unwrap_or_default().into_owned()),
            broker: Cow::Owned(broker.into_value().unwrap_or_default().into_owned()),
        })
    }
}

impl Header for SendBack<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("group", &self.group);
        fields.int("offset", self.log_offset);
        fields.int("delayLevel", self.delay_level.into());
        if let Some(max) = self.max_retries {
            fields.int("maxReconsumeTimes", max.into());
        }
        fields.str("originMsgId", &self.message_id);
        fields.str("originTopic", &self.topic);
        fields.bool("unitMode", false);
        fields.str("bname", &self.broker);
    }
}

impl Operation for SendBack<'_> {
    const CODE: Code = code::CONSUMER_SEND_MSG_BACK;
    type Response = ();

    fn decode_response(response: &Command) -> Option<()> {
        // As for a send, the message is stored if only the disk or a replica is late.
        let is_late = || {
            ["FLUSH_DISK_TIMEOUT", "FLUSH_SLAVE_TIMEOUT", "SLAVE_NOT_AVAILABLE"]
                .contains(&&*response.remark().unwrap_or_default())
        };
        (response.code() == Code::SUCCESS || response.code() == Code::SYSTEM_ERROR && is_late()).then_some(())
    }

    /// Only version 5.0.0 rejects a topic other than the stored one, which for a retry or a dead letter
    /// differs from the original topic. It does accept an empty topic. That cannot be the default, because
    /// later versions need the topic for metrics and access control.
    fn alternative(&self, response: &Command) -> Option<Self> {
        let is_refused = response.code() == Code::SYSTEM_ERROR
            && response.remark()?.contains("failed to check the topic name");
        is_refused.then(|| Self { topic: Cow::Borrowed(""), ..self.clone() })
    }
}
