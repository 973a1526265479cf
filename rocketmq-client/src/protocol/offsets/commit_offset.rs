//! Committing the offset of a consumer group.

use std::borrow::Cow;

use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

use super::offset::OffsetResult;
use crate::protocol::{
    code,
    operation::{DecodeHeader, Operation},
};

/// The header of a commit (`UpdateConsumerOffsetRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommitOffset<'a> {
    pub(crate) group: Cow<'a, str>,
    pub(crate) topic: Cow<'a, str>,
    pub(crate) queue_id: i32,
    /// The next offset that the group will read.
    pub(crate) offset: i64,
    /// The name of the broker, which proxies require.
    pub(crate) broker: Cow<'a, str>,
}

impl DecodeHeader for CommitOffset<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [group, topic, queue_id, offset, broker] =
            command.select(["consumerGroup", "topic", "queueId", "commitOffset", "bname"]);
        Ok(Self {
            group: Cow::Owned(group.require()?),
            topic: Cow::Owned(topic.require()?),
            queue_id: queue_id.require()?,
            offset: offset.require()?,
            broker: Cow::Owned(broker.into_value().unwrap_or_default().into_owned()),
        })
    }
}

impl Header for CommitOffset<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("consumerGroup", &self.group);
        fields.str("topic", &self.topic);
        fields.int("queueId", self.queue_id.into());
        fields.int("commitOffset", self.offset);
        fields.str("bname", &self.broker);
    }
}

impl Operation for CommitOffset<'_> {
    const CODE: Code = code::UPDATE_CONSUMER_OFFSET;
    type Response = OffsetResult;

    /// A broker that is resetting the offsets of the group ignores commits. It then responds with success and
    /// a remark.
    fn decode_response(response: &Command) -> Option<OffsetResult> {
        let is_ignored = response.remark().is_some_and(|remark| !remark.is_empty());
        (response.code() == Code::SUCCESS && !is_ignored).then_some(Ok(None))
    }
}
