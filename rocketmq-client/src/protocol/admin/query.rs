//! Finding messages by key.

use std::borrow::Cow;

use bytes::Bytes;
use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

use crate::protocol::{
    code,
    operation::{DecodeHeader, Operation},
};

/// The header of a query by key (`QueryMessageRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QueryMessage<'a> {
    pub(crate) topic: Cow<'a, str>,
    /// The key to find. The broker's index only stores hashes, and does not distinguish kinds of keys.
    pub(crate) key: Cow<'a, str>,
    pub(crate) max: i32,
    /// The range of store timestamps, in milliseconds since the Unix epoch.
    pub(crate) begin: i64,
    pub(crate) end: i64,
    pub(crate) key_kind: KeyKind,
}

/// Whether a query declares its key to be a unique one (`_UNIQUE_KEY_QUERY`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyKind {
    /// The field is set.
    Unique,
    /// The field is left out. Brokers before 5.0 do not include it in the content whose signature they check,
    /// so they reject a client that signs every field.
    Unspecified,
}

impl KeyKind {
    /// The maximum number of records that a broker returns by default (`defaultQueryMaxNum`,
    /// `maxMsgsNumBatch`). It returns the latest.
    pub(crate) const fn max_records(self) -> u8 {
        match self {
            Self::Unique => 32,
            Self::Unspecified => 64,
        }
    }
}

impl Header for QueryMessage<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", &self.topic);
        fields.str("key", &self.key);
        fields.int("maxNum", self.max.into());
        fields.int("beginTimestamp", self.begin);
        fields.int("endTimestamp", self.end);
        if self.key_kind == KeyKind::Unique {
            fields.bool(UNIQUE, true);
        }
    }
}

impl DecodeHeader for QueryMessage<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [topic, key, max, begin, end, unique] =
            command.select(["topic", "key", "maxNum", "beginTimestamp", "endTimestamp", UNIQUE]);
        let unique = unique.value().is_some_and(|value| value.eq_ignore_ascii_case("true"));
        Ok(Self {
            topic: Cow::Owned(topic.require()?),
            key: Cow::Owned(key.require()?),
            max: max.require()?,
            begin: begin.require()?,
            end: end.require()?,
            key_kind: if unique { KeyKind::Unique } else { KeyKind::Unspecified },
        })
    }
}

impl Operation for QueryMessage<'_> {
    const CODE: Code = code::QUERY_MESSAGE;
    /// Stored records. Empty if the broker has not found the key.
    type Response = Bytes;

    fn decode_response(response: &Command) -> Option<Bytes> {
        match response.code() {
            Code::SUCCESS => Some(response.body_bytes()),
            code::QUERY_NOT_FOUND => Some(Bytes::new()),
            _ => None,
        }
    }
}

/// The extension field of a query by unique key (`MixAll.UNIQUE_MSG_QUERY_FLAG`).
const UNIQUE: &str = "_UNIQUE_KEY_QUERY";
