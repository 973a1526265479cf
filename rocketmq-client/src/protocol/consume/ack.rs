//! Acking one message.

use std::borrow::Cow;

use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

use super::receipt_handle::ReceiptHandle;
use crate::protocol::{
    code,
    operation::{DecodeHeader, Operation},
};

/// The header of an ack (`AckMessageRequestHeader`).
///
/// A success does not prove that the ack was in time: brokers accept an expired handle, too, and deliver the
/// message again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AckMessage<'a> {
    pub(crate) group: Cow<'a, str>,
    /// The topic that holds the message, which may be a retry topic.
    pub(crate) topic: Cow<'a, str>,
    pub(crate) queue_id: u32,
    pub(crate) queue_offset: i64,
    /// The text of the [`ReceiptHandle`].
    pub(crate) handle: Cow<'a, str>,
    /// The name of the broker, which proxies require.
    pub(crate) broker: Cow<'a, str>,
}

impl<'a> AckMessage<'a> {
    /// The ack of a message that `group` received from `topic`.
    pub(crate) fn new(group: &'a str, topic: &'a str, handle: &'a ReceiptHandle) -> Self {
        Self {
            group: group.into(),
            topic: handle.retry.topic_name(group, topic),
            queue_id: handle.queue_id,
            queue_offset: handle.queue_offset,
            handle: handle.to_string().into(),
            broker: Cow::Borrowed(&handle.broker),
        }
    }
}

impl DecodeHeader for AckMessage<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [group, topic, queue_id, queue_offset, handle, broker] =
            command.select(["consumerGroup", "topic", "queueId", "offset", "extraInfo", "bname"]);
        Ok(Self {
            group: Cow::Owned(group.require()?),
            topic: Cow::Owned(topic.require()?),
            queue_id: queue_id.require()?,
            queue_offset: queue_offset.require()?,
            handle: Cow::Owned(handle.require()?),
            broker: Cow::Owned(broker.into_value().unwrap_or_default().into_owned()),
        })
    }
}

impl Header for AckMessage<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("consumerGroup", &self.group);
        fields.str("topic", &self.topic);
        fields.int("queueId", self.queue_id.into());
        fields.int("offset", self.queue_offset);
        fields.str("extraInfo", &self.handle);
        fields.str("bname", &self.broker);
    }
}

impl Operation for AckMessage<'_> {
    const CODE: Code = code::ACK_MESSAGE;
    type Response = ();

    fn decode_response(response: &Command) -> Option<()> {
        (response.code() == Code::SUCCESS).then_some(())
    }
}
