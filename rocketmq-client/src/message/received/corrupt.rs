//! Messages that cannot be read.

use std::{fmt, sync::Arc};

use rocketmq_transport::{ErrorChain, Excerpt};

use super::message::ReceivedMessage;
use crate::message::{
    compression::DecompressError,
    stored::{RecordError, RecordPosition},
};

/// The error for a message that cannot be decoded. Its `source` gives the reason.
///
/// Other messages in the same response are not affected, except with [`CorruptMessageKind::Length`]. Cheap to
/// clone.
#[derive(Clone, thiserror::Error)]
#[error("a message of {}{} cannot be read", Excerpt::name(.broker), place(.position))]
pub struct CorruptMessage {
    broker: Arc<str>,
    position: Option<RecordPosition>,
    /// The message without its body, if that much can be read.
    pub(super) header: Option<ReceivedMessage>,
    #[source]
    pub(super) cause: Arc<Corruption>,
}

impl fmt::Debug for CorruptMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CorruptMessage({})", ErrorChain::new(self))
    }
}

/// What is wrong with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CorruptMessageKind {
    /// The length field is invalid. The messages after it, in the same response or batch, cannot be found.
    Length,
    /// Another field is invalid.
    Field,
    /// The body does not match its checksum.
    Checksum,
    /// The body cannot be decompressed.
    Compression,
    /// The decompressed body exceeds the limit. See
    /// [`PopConsumerBuilder::max_body_bytes`](crate::PopConsumerBuilder::max_body_bytes).
    TooLarge,
}

impl CorruptMessage {
    pub(super) fn new(broker: &Arc<str>, position: Option<RecordPosition>, cause: Corruption) -> Self {
        Self { broker: Arc::clone(broker), position, header: None, cause: Arc::new(cause) }
    }

    /// Creates the error for a message whose header is intact but whose body is not.
    pub(super) fn of(header: ReceivedMessage, cause: Corruption) -> Self {
        Self::with_shared_cause(header, Arc::new(cause))
    }

    pub(super) fn with_shared_cause(header: ReceivedMessage, cause: Arc<Corruption>) -> Self {
        let position = Some(RecordPosition {
            queue_id: header.queue().id().cast_signed(),
            queue_offset: header.queue_offset(),
            log_offset: header.log_offset(),
        });
        let broker = Arc::clone(header.queue().shared_broker());
        Self { broker, position, header: Some(header), cause }
    }

    /// The message with an empty body, if that much can be read.
    /// [`Admin::resend_dead_letters`](crate::Admin::resend_dead_letters) accepts it in place of the message.
    #[must_use]
    pub const fn header(&self) -> Option<&ReceivedMessage> {
        self.header.as_ref()
    }

    pub(crate) const fn header_mut(&mut self) -> Option<&mut ReceivedMessage> {
        self.header.as_mut()
    }

    /// The bytes of the body that is kept for a copy.
    pub(crate) fn stored_len(&self) -> usize {
        self.header().and_then(ReceivedMessage::stored_body).map_or(0, |body| body.bytes.len())
    }

    /// The same error for a message that is in no queue.
    pub(super) fn without_position(self) -> Self {
        Self { position: None, ..self }
    }

    /// The id of the message, see [`ReceivedMessage::message_id`]. `None` if it cannot be read either.
    #[must_use]
    pub fn message_id(&self) -> Option<&str> {
        self.header.as_ref().map(ReceivedMessage::message_id)
    }

    /// The name of the broker that stores the message.
    #[must_use]
    pub fn broker(&self) -> &str {
        &self.broker
    }

    /// The queue id. `None` if it cannot be read either.
    #[must_use]
    pub fn queue_id(&self) -> Option<u32> {
        self.position.and_then(|position| position.queue_id.try_into().ok())
    }

    /// The offset of the message in its queue. `None` if it cannot be read either.
    #[must_use]
    pub fn queue_offset(&self) -> Option<i64> {
        self.position.map(|position| position.queue_offset)
    }

    /// The offset of the message in the commit log of its broker. `None` if it cannot be read either.
    #[must_use]
    pub fn log_offset(&self) -> Option<i64> {
        self.position.map(|position| position.log_offset)
    }

    /// What is wrong with the message.
    #[must_use]
    pub fn kind(&self) -> CorruptMessageKind {
        match &*self.cause {
            Corruption::Record(RecordError::Length { .. } | RecordError::Overlap) => {
                CorruptMessageKind::Length
            }
            Corruption::Record(RecordError::Checksum { .. }) => CorruptMessageKind::Checksum,
            Corruption::Record(
                RecordError::Magic(_)
                | RecordError::CutShort
                | RecordError::TooManyEntries(_)
                | RecordError::Value { .. }
                | RecordError::NotUtf8(_),
            ) => CorruptMessageKind::Field,
            Corruption::Body(DecompressError::TooLarge { .. }) => CorruptMessageKind::TooLarge,
            Corruption::Body(DecompressError::UnknownType(_) | DecompressError::Corrupt { .. }) => {
                CorruptMessageKind::Compression
            }
        }
    }

    /// The stable identifier of the failure: `RMQ-C18`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-C18"
    }
}

/// Why a message cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum Corruption {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Body(#[from] DecompressError),
}

/// The position in the text of the error.
fn place(position: &Option<RecordPosition>) -> String {
    position.map_or_else(String::new, |RecordPosition { queue_id, queue_offset, log_offset }| {
        format!(" at offset {queue_offset} of queue {queue_id} (log offset {log_offset})")
    })
}
