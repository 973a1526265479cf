//! Returning a message to the broker that has it, which copies the message to a topic of the consumer group.

use std::borrow::Cow;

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
    /// The id and the topic of the message, which appear in the broker's log.
    pub(crate) message_id: Cow<'a, str>,
    pub(crate) topic: Cow<'a, str>,
    /// The name of the broker, which proxies require.
    pub(crate) broker: Cow<'a, str>,
}

impl SendBack<'static> {
    /// The level of a message that is not delivered again: the broker copies it to the dead letters of the group.
    pub(crate) const DEAD_LETTER: i32 = -1;
}

impl DecodeHeader for SendBack<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [group, log_offset, delay_level] = command.select(["group", "offset", "delayLevel"]);
        let [message_id, topic, broker] = command.select(["originMsgId", "originTopic", "bname"]);
        Ok(Self {
            group: Cow::Owned(group.require()?),
            log_offset: log_offset.require()?,
            delay_level: delay_level.require()?,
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
        (response.code() == Code::SUCCESS).then_some(())
    }
}
