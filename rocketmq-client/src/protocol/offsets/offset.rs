//! Reading the offsets of a queue.

use std::borrow::Cow;

use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

use crate::protocol::{
    code,
    operation::{DecodeHeader, Operation},
};

/// The header of four requests with the code `CODE`: the largest offset, the smallest offset, the offset at a
/// time (`GetMaxOffsetRequestHeader`, `GetMinOffsetRequestHeader`, `SearchOffsetRequestHeader`), and the time
/// of the first message (`GetEarliestMsgStoretimeRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OffsetRequest<'a, const CODE: i32 = { code::GET_MAX_OFFSET.0 }> {
    pub(crate) topic: Cow<'a, str>,
    pub(crate) queue_id: i32,
    /// The time to search for, in milliseconds since the Unix epoch. Set for searches only.
    pub(crate) timestamp: Option<i64>,
    /// Which of several messages stored at that time is meant: `LOWER` (the default) or `UPPER`. Set for
    /// searches only.
    pub(crate) boundary: Option<Cow<'a, str>>,
    /// The name of the broker, which proxies require.
    pub(crate) broker: Cow<'a, str>,
}

/// Requests a queue's end offset.
pub(crate) type MaxOffset<'a> = OffsetRequest<'a, { code::GET_MAX_OFFSET.0 }>;
/// Requests a queue's earliest offset.
pub(crate) type MinOffset<'a> = OffsetRequest<'a, { code::GET_MIN_OFFSET.0 }>;
/// Searches for the offset at a time.
pub(crate) type SearchOffset<'a> = OffsetRequest<'a, { code::SEARCH_OFFSET_BY_TIMESTAMP.0 }>;

impl<const CODE: i32> DecodeHeader for OffsetRequest<'static, CODE> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [topic, queue_id, timestamp, boundary, broker] =
            command.select(["topic", "queueId", "timestamp", "boundaryType", "bname"]);
        Ok(Self {
            topic: Cow::Owned(topic.require()?),
            queue_id: queue_id.require()?,
            timestamp: timestamp.parse()?,
            boundary: boundary.into_value().map(|boundary| Cow::Owned(boundary.into_owned())),
            broker: Cow::Owned(broker.into_value().unwrap_or_default().into_owned()),
        })
    }
}

impl<const CODE: i32> Header for OffsetRequest<'_, CODE> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", &self.topic);
        fields.int("queueId", self.queue_id.into());
        fields.opt_int("timestamp", self.timestamp);
        if self.timestamp.is_some() {
            fields.str("boundaryType", self.boundary.as_deref().unwrap_or("LOWER"));
        } else if Code(CODE) == code::GET_MAX_OFFSET {
            fields.bool("committed", true);
        }
        fields.str("bname", &self.broker);
    }
}

impl<const CODE: i32> Operation for OffsetRequest<'_, CODE> {
    const CODE: Code = Code(CODE);
    type Response = OffsetResult;

    fn decode_response(response: &Command) -> Option<OffsetResult> {
        (response.code() == Code::SUCCESS)
            .then(|| OffsetResponse::decode(response).map(|found| Some(found.offset)))
    }
}

/// The offset in a response. `None` if the broker has none. An error if it cannot be read.
pub(crate) type OffsetResult = Result<Option<i64>, FieldError>;

/// The header of a response with an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OffsetResponse {
    pub(crate) offset: i64,
}

impl DecodeHeader for OffsetResponse {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        Ok(Self { offset: command.require("offset")? })
    }
}

impl Header for OffsetResponse {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.int("offset", self.offset);
    }
}
