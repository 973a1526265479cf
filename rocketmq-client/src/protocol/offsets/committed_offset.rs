//! Reading the committed offset of a consumer group.

use std::borrow::Cow;

use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

use super::offset::{OffsetResponse, OffsetResult};
use crate::protocol::{
    code,
    operation::{DecodeHeader, Operation},
};

/// The header of the request (`QueryConsumerOffsetRequestHeader`). The response is an [`OffsetResponse`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommittedOffset<'a> {
    pub(crate) group: Cow<'a, str>,
    pub(crate) topic: Cow<'a, str>,
    pub(crate) queue_id: i32,
    /// The response if the group has not committed an offset. Brokers before 5.0 ignore this and respond as
    /// for [`Uncommitted::Zero`].
    pub(crate) otherwise: Uncommitted,
    /// The name of the broker, which proxies require.
    pub(crate) broker: Cow<'a, str>,
}

/// The response for a queue without a committed offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Uncommitted {
    /// Offset 0, if the queue still has its first message.
    Zero,
    /// The status `QUERY_NOT_FOUND`.
    NotFound,
}

impl DecodeHeader for CommittedOffset<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [group, topic, queue_id, zero, broker] =
            command.select(["consumerGroup", "topic", "queueId", "setZeroIfNotFound", "bname"]);
        let not_found = zero.value().is_some_and(|value| !value.eq_ignore_ascii_case("true"));
        Ok(Self {
            group: Cow::Owned(group.require()?),
            topic: Cow::Owned(topic.require()?),
            queue_id: queue_id.require()?,
            otherwise: if not_found { Uncommitted::NotFound } else { Uncommitted::Zero },
            broker: Cow::Owned(broker.into_value().unwrap_or_default().into_owned()),
        })
    }
}

impl Header for CommittedOffset<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("consumerGroup", &self.group);
        fields.str("topic", &self.topic);
        fields.int("queueId", self.queue_id.into());
        fields.bool("setZeroIfNotFound", self.otherwise == Uncommitted::Zero);
        fields.str("bname", &self.broker);
    }
}

impl Operation for CommittedOffset<'_> {
    const CODE: Code = code::QUERY_CONSUMER_OFFSET;
    type Response = OffsetResult;

    fn decode_response(response: &Command) -> Option<OffsetResult> {
        match response.code() {
            Code::SUCCESS => Some(OffsetResponse::decode(response).map(|found| Some(found.offset))),
            code::QUERY_NOT_FOUND => Some(Ok(None)),
            _ => None,
        }
    }
}
