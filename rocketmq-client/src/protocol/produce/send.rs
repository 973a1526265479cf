//! Storing a message.

use std::{borrow::Cow, fmt, sync::Arc};

use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

use crate::protocol::{
    code,
    operation::{DecodeHeader, Operation},
};

/// The header of a send (`SendMessageRequestHeader`, `SendMessageRequestHeaderV2`). The body is the message
/// body.
///
/// It is always encoded in the `SEND_MESSAGE_V2` layout. Decoding picks the layout from the request code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SendRequest<'a> {
    pub(crate) group: Cow<'a, str>,
    pub(crate) topic: Cow<'a, str>,
    /// The topic whose settings the broker uses if it creates the topic for this send.
    pub(crate) default_topic: Cow<'a, str>,
    pub(crate) default_topic_queue_nums: i32,
    /// The queue. If it is negative, the broker chooses one.
    pub(crate) queue_id: i32,
    pub(crate) sys_flag: i32,
    /// Milliseconds since the Unix epoch.
    pub(crate) born_timestamp: i64,
    /// The application's own flag.
    pub(crate) flag: i32,
    /// Encoded properties. Empty for none.
    pub(crate) properties: Cow<'a, str>,
    pub(crate) reconsume_times: i32,
    /// Whether the body holds several messages.
    pub(crate) batch: bool,
    /// The broker's name, which proxies require.
    pub(crate) broker: Cow<'a, str>,
}

impl SendRequest<'static> {
    /// The value of `sys_flag` for the half message of a transaction
    /// (`MessageSysFlag.TRANSACTION_PREPARED_TYPE`).
    pub(crate) const HALF_MESSAGE: i32 = 4;
}

impl SendRequest<'_> {
    pub(crate) fn write_as(&self, names: &FieldNames, fields: &mut Fields<'_>) {
        fields.str(names.group, &self.group);
        fields.str(names.topic, &self.topic);
        fields.str(names.default_topic, &self.default_topic);
        fields.int(names.default_topic_queue_nums, self.default_topic_queue_nums.into());
        fields.int(names.queue_id, self.queue_id.into());
        fields.int(names.sys_flag, self.sys_flag.into());
        fields.int(names.born_timestamp, self.born_timestamp);
        fields.int(names.flag, self.flag.into());
        fields.str(names.properties, &self.properties);
        fields.int(names.reconsume_times, self.reconsume_times.into());
        // Version 5.2.0 fails unless both are there.
        fields.bool(names.unit_mode, false);
        fields.bool(names.batch, self.batch);
        fields.str(names.broker, &self.broker);
    }
}

impl Header for SendRequest<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        self.write_as(&V2, fields);
    }
}

impl DecodeHeader for SendRequest<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let names = match command.code() {
            code::SEND_MESSAGE | code::SEND_REPLY_MESSAGE | code::PUSH_REPLY_MESSAGE_TO_CLIENT => &V1,
            _ => &V2,
        };
        let [group, topic, default_topic, properties, broker, batch] = command.select([
            names.group,
            names.topic,
            names.default_topic,
            names.properties,
            names.broker,
            names.batch,
        ]);
        let [default_topic_queue_nums, queue_id, sys_flag, born_timestamp, flag, reconsume_times] = command
            .select([
                names.default_topic_queue_nums,
                names.queue_id,
                names.sys_flag,
                names.born_timestamp,
                names.flag,
                names.reconsume_times,
            ]);
        Ok(Self {
            group: Cow::Owned(group.require()?),
            topic: Cow::Owned(topic.require()?),
            default_topic: Cow::Owned(default_topic.require()?),
            default_topic_queue_nums: default_topic_queue_nums.require()?,
            queue_id: queue_id.require()?,
            sys_flag: sys_flag.require()?,
            born_timestamp: born_timestamp.require()?,
            flag: flag.require()?,
            properties: Cow::Owned(properties.into_value().unwrap_or_default().into_owned()),
            reconsume_times: reconsume_times.parse()?.unwrap_or(0),
            // Only the word "true" means true, in any letter case.
            batch: batch.value().is_some_and(|value| value.eq_ignore_ascii_case("true")),
            broker: Cow::Owned(broker.into_value().unwrap_or_default().into_owned()),
        })
    }
}

impl Operation for SendRequest<'_> {
    const CODE: Code = code::SEND_MESSAGE_V2;
    /// An error if the broker has stored the message, but a field of the response is missing or malformed.
    type Response = Result<(SendStatus, SendResponse), FieldError>;

    fn decode_response(response: &Command) -> Option<Self::Response> {
        let status = SendStatus::of(response.code())?;
        Some(SendResponse::decode(response).map(|stored| (status, stored)))
    }
}

/// How durably a message was stored. Every variant means that the broker stored the message, so sending it
/// again would create a duplicate. A receipt has a status other than `Stored` only if the producer
/// [accepts that](crate::ProducerBuilder::accept_not_durable).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SendStatus {
    /// The message was stored with the durability that the broker is configured for.
    Stored,
    /// The message was stored, but the flush to disk timed out.
    FlushDiskTimeout,
    /// The message was stored, but no replica was available to copy it to.
    SlaveNotAvailable,
    /// The message was stored, but no replica confirmed it in time.
    FlushSlaveTimeout,
}

impl SendStatus {
    /// The meaning of a response's status. `None` if the message was not stored.
    pub(crate) const fn of(code: Code) -> Option<Self> {
        match code {
            Code::SUCCESS => Some(Self::Stored),
            code::FLUSH_DISK_TIMEOUT => Some(Self::FlushDiskTimeout),
            code::SLAVE_NOT_AVAILABLE => Some(Self::SlaveNotAvailable),
            code::FLUSH_SLAVE_TIMEOUT => Some(Self::FlushSlaveTimeout),
            _ => None,
        }
    }

    /// What a message with this status lacks.
    pub(crate) const fn shortfall(self) -> &'static str {
        match self {
            Self::Stored => "nothing is missing",
            Self::FlushDiskTimeout => "it was not flushed to disk in time",
            Self::SlaveNotAvailable => "no replica was available",
            Self::FlushSlaveTimeout => "no replica confirmed it in time",
        }
    }

    /// The name, as logs and the command line print it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Stored => "Stored",
            Self::FlushDiskTimeout => "FlushDiskTimeout",
            Self::SlaveNotAvailable => "SlaveNotAvailable",
            Self::FlushSlaveTimeout => "FlushSlaveTimeout",
        }
    }
}

impl fmt::Display for SendStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The header of the response to a stored message (`SendMessageResponseHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SendResponse {
    /// The position of the message in the broker's store, as text.
    pub(crate) offset_message_id: String,
    pub(crate) queue_id: u32,
    pub(crate) queue_offset: i64,
    /// The fields that few sends need. Not decoded with the others.
    pub(crate) extra: Option<Arc<ExtraFields>>,
}

/// Fields of the response that few sends need.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ExtraFields {
    /// The handle with which a delayed message can be recalled (since 5.3.2).
    pub(crate) recall_handle: Option<String>,
    /// The region of the broker, for message traces. `None` if the broker has disabled traces.
    pub(crate) trace_region: Option<String>,
}

impl ExtraFields {
    pub(crate) fn read(response: &Command) -> Self {
        let [recall_handle, region, traces] =
            ["recallHandle", "MSG_REGION", "TRACE_ON"].map(|name| response.field(name));
        let region = region.filter(|region| !region.is_empty()).unwrap_or(Cow::Borrowed(DEFAULT_REGION));
        Self {
            recall_handle: recall_handle.map(Cow::into_owned),
            trace_region: (traces.as_deref() != Some("false")).then(|| region.into_owned()),
        }
    }
}

impl DecodeHeader for SendResponse {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [offset_message_id, queue_id, queue_offset] = command.select(["msgId", "queueId", "queueOffset"]);
        Ok(Self {
            offset_message_id: offset_message_id.require()?,
            queue_id: queue_id.require()?,
            queue_offset: queue_offset.require()?,
            extra: None,
        })
    }
}

impl Header for SendResponse {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("msgId", &self.offset_message_id);
        fields.int("queueId", self.queue_id.into());
        fields.int("queueOffset", self.queue_offset);
        let Some(extra) = &self.extra else { return };
        if let Some(handle) = &extra.recall_handle {
            fields.str("recallHandle", handle);
        }
    }
}

/// A broker's default region (`MixAll.DEFAULT_TRACE_REGION_ID`).
pub(crate) const DEFAULT_REGION: &str = "DefaultRegion";

/// The field names of one layout.
pub(crate) struct FieldNames {
    group: &'static str,
    topic: &'static str,
    default_topic: &'static str,
    default_topic_queue_nums: &'static str,
    queue_id: &'static str,
    sys_flag: &'static str,
    born_timestamp: &'static str,
    flag: &'static str,
    properties: &'static str,
    reconsume_times: &'static str,
    unit_mode: &'static str,
    batch: &'static str,
    broker: &'static str,
}

/// The layout of `SEND_MESSAGE` (`SendMessageRequestHeader`).
pub(crate) const V1: FieldNames = FieldNames {
    group: "producerGroup",
    topic: "topic",
    default_topic: "defaultTopic",
    default_topic_queue_nums: "defaultTopicQueueNums",
    queue_id: "queueId",
    sys_flag: "sysFlag",
    born_timestamp: "bornTimestamp",
    flag: "flag",
    properties: "properties",
    reconsume_times: "reconsumeTimes",
    unit_mode: "unitMode",
    batch: "batch",
    broker: "bname",
};

/// The layout of `SEND_MESSAGE_V2` (`SendMessageRequestHeaderV2`).
const V2: FieldNames = FieldNames {
    group: "a",
    topic: "b",
    default_topic: "c",
    default_topic_queue_nums: "d",
    queue_id: "e",
    sys_flag: "f",
    born_timestamp: "g",
    flag: "h",
    properties: "i",
    reconsume_times: "j",
    unit_mode: "k",
    batch: "m",
    broker: "n",
};
