//! Pulling the messages of a queue.
//!
//! Brokers report several failures with the statuses of an idle or a filtered queue, and only the remark
//! tells them apart (`PullMessageProcessor`, up to 5.3.3):
//!
//! | status | remark | meaning |
//! |---|---|---|
//! | 19 | `OFFSET_OVERFLOW_ONE`, `NO_MESSAGE_IN_QUEUE`, `NO_MATCHED_LOGIC_QUEUE` | the offset is the end of the queue |
//! | 19 | `OFFSET_FOUND_NULL` | the queue's index cannot be read, or one of its files has expired |
//! | 20 | `NO_MATCHED_MESSAGE` | the filter has rejected all messages up to the next offset |
//! | 20 | `MESSAGE_WAS_REMOVING` | the messages up to the next offset have expired |
//! | 20 | any other | a replica has no message at the offset, which may be out of its range |
//!
//! For a static topic the broker drops the remark, so such a failure cannot be recognised there.

use std::{borrow::Cow, sync::Arc};

use bytes::Bytes;
use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

use crate::{
    compatibility::ServerVersion,
    error::operation::OperationError,
    message::stored::RecordPosition,
    protocol::{
        code,
        operation::{self, DecodeHeader, Operation},
    },
};

pub(crate) type PullResult = Result<(PullStatus, PullResponse), OperationError>;

/// The header of a pull (`PullMessageRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PullRequest<'a> {
    pub(crate) group: Cow<'a, str>,
    pub(crate) topic: Cow<'a, str>,
    pub(crate) queue_id: i32,
    /// The offset to read from.
    pub(crate) queue_offset: i64,
    pub(crate) max_messages: i32,
    /// Says which of the fields below apply: [`COMMIT`](PullRequest::COMMIT),
    /// [`SUSPEND`](PullRequest::SUSPEND), [`WITH_SUBSCRIPTION`](PullRequest::WITH_SUBSCRIPTION).
    pub(crate) sys_flag: i32,
    /// The offset that the group commits with this request.
    pub(crate) commit_offset: i64,
    /// How long the broker may hold the request while there is no message, in milliseconds.
    pub(crate) suspend_ms: i64,
    /// The filter: tags separated by `||`, or `*` for every message.
    pub(crate) subscription: Cow<'a, str>,
    /// The minimum version that the group's registered filter must have, if the request carries no filter.
    pub(crate) subscription_version: i64,
    /// The language of the filter. Empty means `TAG`.
    pub(crate) expression_type: Cow<'a, str>,
    /// The name of the broker, which proxies require.
    pub(crate) broker: Cow<'a, str>,
}

impl<'a> PullRequest<'a> {
    /// Asks for the message at `queue_offset`, without a filter. The broker responds at once.
    pub(crate) const fn new(
        group: Cow<'a, str>,
        topic: Cow<'a, str>,
        broker: &'a str,
        queue_id: i32,
        queue_offset: i64,
    ) -> Self {
        Self {
            group,
            topic,
            queue_id,
            queue_offset,
            max_messages: 1,
            sys_flag: PullRequest::WITH_SUBSCRIPTION,
            commit_offset: 0,
            suspend_ms: 0,
            subscription: Cow::Borrowed("*"),
            subscription_version: 0,
            expression_type: Cow::Borrowed("TAG"),
            broker: Cow::Borrowed(broker),
        }
    }
}

impl PullRequest<'static> {
    /// The bit of `sys_flag` for a request that commits an offset (`PullSysFlag.FLAG_COMMIT_OFFSET`).
    #[cfg_attr(
        not(feature = "embedded-broker"),
        expect(dead_code, reason = "this client commits offsets with requests of their own")
    )]
    pub(crate) const COMMIT: i32 = 1;
    /// The bit for a request that may be held (`PullSysFlag.FLAG_SUSPEND`).
    pub(crate) const SUSPEND: i32 = 2;
    /// The bit for a request with a filter (`PullSysFlag.FLAG_SUBSCRIPTION`).
    pub(crate) const WITH_SUBSCRIPTION: i32 = 4;
}

impl PullRequest<'_> {
    /// Reads the response to a pull.
    pub(crate) fn outcome(response: &Command) -> PullResult {
        operation::read::<Self>(response)?
            .map_err(|error| OperationError::Unreadable { content: "response", reason: Arc::new(error) })
    }

    /// Like [`outcome`](Self::outcome), but also raises the [first offset](PullResponse::min_offset) if the
    /// broker has passed over expired messages, and fails if the broker cannot read the queue.
    pub(crate) fn read_response(&self, command: &Command) -> PullResult {
        let (status, mut response) = Self::outcome(command)?;
        if matches!(status, PullStatus::Found(_)) {
            // Only a compacted queue has messages for an offset before its first. The missing ones were
            // replaced, and have not expired.
            response.min_offset = response.min_offset.min(self.queue_offset.max(0));
        }
        if status == PullStatus::NotFound && command.remark().as_deref() == Some(UNREADABLE) {
            if response.next_offset <= self.queue_offset {
                return Err(operation::error_status(command).into());
            }
            // A file of the queue's index has been deleted, and the broker points to the next file.
            response.expired_before(response.next_offset);
        }
        // A gap before the first record proves an expiry only if nothing else can cause a gap.
        if ServerVersion(command.version()).has_contiguous_offsets()
            && self.subscription == "*"
            && let Some(first) = RecordPosition::read(command.body())
            && (self.queue_offset.saturating_add(1)..response.next_offset).contains(&first.queue_offset)
        {
            response.expired_before(first.queue_offset);
        }
        Ok((status, response))
    }
}

impl DecodeHeader for PullRequest<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [group, topic, subscription, expression_type, broker] =
            command.select(["consumerGroup", "topic", "subscription", "expressionType", "bname"]);
        let [queue_id, queue_offset, max_messages, sys_flag] =
            command.select(["queueId", "queueOffset", "maxMsgNums", "sysFlag"]);
        let [commit_offset, suspend_ms, subscription_version] =
            command.select(["commitOffset", "suspendTimeoutMillis", "subVersion"]);
        Ok(Self {
            group: Cow::Owned(group.require()?),
            topic: Cow::Owned(topic.require()?),
            queue_id: queue_id.require()?,
            queue_offset: queue_offset.require()?,
            max_messages: max_messages.require()?,
            sys_flag: sys_flag.require()?,
            commit_offset: commit_offset.require()?,
            suspend_ms: suspend_ms.require()?,
            subscription: Cow::Owned(subscription.into_value().unwrap_or_default().into_owned()),
            subscription_version: subscription_version.require()?,
            expression_type: Cow::Owned(expression_type.into_value().unwrap_or_default().into_owned()),
            broker: Cow::Owned(broker.into_value().unwrap_or_default().into_owned()),
        })
    }
}

impl Header for PullRequest<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("consumerGroup", &self.group);
        fields.str("topic", &self.topic);
        fields.int("queueId", self.queue_id.into());
        fields.int("queueOffset", self.queue_offset);
        fields.int("maxMsgNums", self.max_messages.into());
        fields.int("maxMsgBytes", i32::MAX.into());
        fields.int("sysFlag", self.sys_flag.into());
        fields.int("commitOffset", self.commit_offset);
        fields.int("suspendTimeoutMillis", self.suspend_ms);
        fields.str("subscription", &self.subscription);
        fields.int("subVersion", self.subscription_version);
        fields.str("expressionType", &self.expression_type);
        fields.str("bname", &self.broker);
    }
}

impl Operation for PullRequest<'_> {
    const CODE: Code = code::PULL_MESSAGE;
    type Response = Result<(PullStatus, PullResponse), FieldError>;

    fn decode_response(response: &Command) -> Option<Self::Response> {
        let status = match response.code() {
            Code::SUCCESS => PullStatus::Found(response.body_bytes()),
            code::PULL_NOT_FOUND => PullStatus::NotFound,
            code::PULL_RETRY_IMMEDIATELY => PullStatus::NoneMatches,
            code::PULL_OFFSET_MOVED if response.remark().as_deref() == Some(OFFSET_RESET) => {
                PullStatus::OffsetReset
            }
            code::PULL_OFFSET_MOVED => PullStatus::OffsetInvalid,
            _ => return None,
        };
        Some(PullResponse::decode(response).map(|mut offsets| {
            if status == PullStatus::NoneMatches && response.remark().as_deref() == Some(EXPIRED) {
                offsets.expired_before(offsets.next_offset);
            }
            (status, offsets)
        }))
    }
}

/// The outcome of a pull.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PullStatus {
    /// Stored messages, one after another.
    Found(Bytes),
    /// No message arrived while the broker held the request.
    NotFound,
    /// None of the messages up to the next offset is still stored and passes the filter.
    NoneMatches,
    /// An operator has reset the group to the response's `next_offset`.
    OffsetReset,
    /// The requested offset is out of range.
    OffsetInvalid,
}

/// The header of the response (`PullMessageResponseHeader`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PullResponse {
    /// The id of the broker to read from next: 0 for the master, else a replica.
    pub(crate) suggested_broker: i64,
    /// The offset to continue at.
    pub(crate) next_offset: i64,
    /// The offset of the first message, or a lower bound. Version 4 does not update it when all messages of a
    /// queue expire, so the client raises it as far as the response proves.
    pub(crate) min_offset: i64,
    /// The offset that the next message will have.
    pub(crate) max_offset: i64,
    /// For a static topic, the amount to add to the stored offsets to get logical offsets. Absent for other
    /// topics.
    pub(crate) offset_delta: Option<i64>,
}

impl PullResponse {
    /// Records that the messages before `offset` have expired.
    fn expired_before(&mut self, offset: i64) {
        self.min_offset = self.min_offset.max(offset.min(self.max_offset));
    }
}

impl DecodeHeader for PullResponse {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [suggested_broker, next_offset, min_offset, max_offset, offset_delta] = command.select([
            "suggestWhichBrokerId",
            "nextBeginOffset",
            "minOffset",
            "maxOffset",
            "offsetDelta",
        ]);
        Ok(Self {
            suggested_broker: suggested_broker.require()?,
            next_offset: next_offset.require()?,
            min_offset: min_offset.require()?,
            max_offset: max_offset.require()?,
            offset_delta: offset_delta.parse()?,
        })
    }
}

impl Header for PullResponse {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.int("suggestWhichBrokerId", self.suggested_broker);
        fields.int("nextBeginOffset", self.next_offset);
        fields.int("minOffset", self.min_offset);
        fields.int("maxOffset", self.max_offset);
        if let Some(delta) = self.offset_delta {
            fields.int("offsetDelta", delta);
        }
    }
}

/// The remark of a response after a reset of the group's offset (`GetMessageStatus`).
pub(crate) const OFFSET_RESET: &str = "OFFSET_RESET";
/// The remark of a response that has passed over up to 800 expired messages, and found no stored one.
const EXPIRED: &str = "MESSAGE_WAS_REMOVING";
/// The remark of a broker that cannot read an offset within a queue's range from its index. The status is
/// that of an idle queue. Unreadable tiered storage gives `NO_MATCHED_MESSAGE` instead, like a filter.
const UNREADABLE: &str = "OFFSET_FOUND_NULL";
/// The group of Apache's tools, which every broker has (`MixAll.TOOLS_CONSUMER_GROUP`).
pub(crate) const TOOLS_GROUP: &str = "TOOLS_CONSUMER";
/// The remark with which authorization refuses a pull of `%RETRY%X` by any group but `X`, since 5.5.1.
pub(crate) const FOREIGN_RETRY_TOPIC: &str = "retry topic does not match consumer group";
