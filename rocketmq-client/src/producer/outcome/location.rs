//! The location of a stored message.

use std::{fmt, time::SystemTime};

use rocketmq_transport::Excerpt;

use crate::{message::queue::MessageQueue, protocol::produce::send::SendResponse};

/// The location of a message that a broker has stored.
#[derive(Clone, PartialEq, Eq)]
pub struct MessageLocation {
    pub(crate) queue: MessageQueue,
    pub(crate) queue_offset: i64,
    pub(crate) offset_message_id: String,
}

impl MessageLocation {
    /// The location that a broker returned for a message that was sent to `queue`.
    pub(crate) fn new(queue: MessageQueue, stored: SendResponse) -> Self {
        Self {
            queue: queue.with_id(stored.queue_id),
            queue_offset: stored.queue_offset,
            offset_message_id: stored.offset_message_id,
        }
    }

    /// Derives the location of message `index` from the location of its batch, whose offset message id is a
    /// comma-separated list with one id per message.
    #[inline]
    pub(crate) fn of_message(&self, index: usize) -> Self {
        let ids = &self.offset_message_id;
        // All ids of a broker have the same length.
        let is_usual = ids.as_bytes().get(USUAL_ID_LENGTH) == Some(&b',');
        let length = if is_usual { USUAL_ID_LENGTH } else { ids.find(',').unwrap_or(ids.len()) };
        let start = index * (length + 1);
        Self {
            queue: self.queue.clone(),
            queue_offset: self.queue_offset.saturating_add_unsigned(index as u64),
            offset_message_id: ids.get(start..start + length).unwrap_or(ids).to_owned(),
        }
    }

    /// The name of the broker.
    #[must_use]
    pub fn broker(&self) -> &str {
        self.queue.broker()
    }

    /// The queue that the broker chose.
    #[must_use]
    pub const fn queue(&self) -> &MessageQueue {
        &self.queue
    }

    /// The offset in the queue.
    #[must_use]
    pub const fn queue_offset(&self) -> i64 {
        self.queue_offset
    }

    /// The id that the broker gave the message: its position in the broker's store, as an
    /// [`OffsetMessageId`](crate::OffsetMessageId).
    #[must_use]
    pub fn offset_message_id(&self) -> &str {
        &self.offset_message_id
    }
}

/// The length of an offset message id that contains an IPv4 address.
const USUAL_ID_LENGTH: usize = 32;

impl fmt::Debug for MessageLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MessageLocation")
            .field("queue", &self.queue)
            .field("queue_offset", &self.queue_offset)
            .field("offset_message_id", &Excerpt::name(&self.offset_message_id))
            .finish()
    }
}

/// A copy of a message that was found at a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredCopy {
    pub(crate) location: MessageLocation,
    pub(crate) stored_at: SystemTime,
}

impl StoredCopy {
    /// The location of the copy.
    #[must_use]
    pub const fn location(&self) -> &MessageLocation {
        &self.location
    }

    /// When the broker stored the copy, by the broker's clock, with millisecond precision.
    #[must_use]
    pub const fn stored_at(&self) -> SystemTime {
        self.stored_at
    }
}
