//! Changing how long a received message is hidden from the other consumers of its group.

use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

use super::{ack::AckMessage, receipt_handle::ReceiptHandle};
use crate::protocol::{
    code,
    operation::{DecodeHeader, Operation},
};

/// The header of the request (`ChangeInvisibleTimeRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChangeInvisibleTime<'a> {
    /// The fields that an ack of the message would have.
    pub(crate) message: AckMessage<'a>,
    /// The new invisible time, in milliseconds from the request's arrival.
    pub(crate) invisible_ms: i64,
    /// Whether the next delivery keeps the current attempt number. Brokers before 5.5 may ignore it, and all
    /// brokers ignore it for ordered messages.
    pub(crate) suspend: bool,
}

impl DecodeHeader for ChangeInvisibleTime<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        Ok(Self {
            message: AckMessage::decode(command)?,
            invisible_ms: command.require("invisibleTime")?,
            suspend: command.field("suspend").is_some_and(|value| value.eq_ignore_ascii_case("true")),
        })
    }
}

impl Header for ChangeInvisibleTime<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        self.message.write(fields);
        fields.int("invisibleTime", self.invisible_ms);
        fields.bool("suspend", self.suspend);
    }
}

impl Operation for ChangeInvisibleTime<'_> {
    const CODE: Code = code::CHANGE_MESSAGE_INVISIBLETIME;
    /// `None` if the message was acked before, which only ordered deliveries report. There is no new handle
    /// then.
    type Response = Result<Option<ChangedTime>, FieldError>;

    fn decode_response(response: &Command) -> Option<Self::Response> {
        (response.code() == Code::SUCCESS)
            .then(|| ChangedTime::decode(response).map(|changed| Some(changed).filter(|it| it.pop_time != 0)))
    }
}

/// The header of the response (`ChangeInvisibleTimeResponseHeader`). The handle of the request is no longer
/// valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChangedTime {
    pub(crate) pop_time: i64,
    pub(crate) invisible_ms: i64,
    pub(crate) revive_queue: i32,
}

impl ChangedTime {
    /// The handle that replaces `old`, which the request used.
    pub(crate) fn new_handle(self, old: &ReceiptHandle) -> ReceiptHandle {
        ReceiptHandle {
            start_offset: old.queue_offset,
            pop_time: self.pop_time,
            invisible_ms: self.invisible_ms,
            revive_queue: self.revive_queue,
            ..old.clone()
        }
    }
}

impl DecodeHeader for ChangedTime {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [pop_time, invisible_ms, revive_queue] =
            command.select(["popTime", "invisibleTime", "reviveQid"]);
        Ok(Self {
            pop_time: pop_time.require()?,
            invisible_ms: invisible_ms.require()?,
            revive_queue: revive_queue.require()?,
        })
    }
}

impl Header for ChangedTime {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.int("popTime", self.pop_time);
        fields.int("invisibleTime", self.invisible_ms);
        fields.int("reviveQid", self.revive_queue.into());
    }
}
