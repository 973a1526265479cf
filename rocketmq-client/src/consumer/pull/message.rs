//! A message that the application has received from a pull consumer.

use std::{fmt, ops::Deref, time::Duration};

use crate::{
    consumer::{
        delivery::handler::error::HandlerError,
        error::SettleError,
        fetch::{buffer::QueueState, delivery::Fetched, fetcher::Fetcher},
    },
    message::{queue::MessageQueue, received::ReceivedMessage},
};

/// A message that [`PullConsumer::receive`](crate::PullConsumer::receive) has returned.
///
/// One that is dropped without an ack holds the committed offset of its queue until a seek or a restart. The consumer warns of that once a minute.
/// An [ordered](crate::PullConsumerBuilder::ordered) consumer delivers it again after 1 s instead, in the same attempt.
#[must_use = "the offset of a queue does not pass a message that is not acked"]
pub struct PulledMessage(pub(super) Fetched);

/// A message that was received and not acked, see [`PullConsumer::oldest_unacked`](crate::PullConsumer::oldest_unacked).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnackedMessage {
    /// Its queue.
    pub queue: MessageQueue,
    /// Its offset, which the committed offset of the queue does not pass.
    pub offset: i64,
    /// The time since it was received. It is up to a second too long, or more behind a thousand other such messages.
    pub age: Duration,
}

impl PulledMessage {
    /// The message.
    #[must_use]
    pub const fn message(&self) -> &ReceivedMessage {
        self.0.message()
    }

    /// Marks the message as processed. Sends nothing: the consumer commits the offsets of its queues at intervals.
    ///
    /// The committed offset of a queue is that of its first message that is not acked. So after a restart the messages from there on are
    /// received again, also those that were acked. Has no effect if a seek has moved the queue since the message was received.
    pub fn ack(&self) {
        self.0.ack();
    }

    pub(crate) async fn conclude(self, result: Result<(), HandlerError>) -> Result<(), SettleError> {
        self.0.conclude(result).await
    }
}

impl Deref for PulledMessage {
    type Target = ReceivedMessage;

    fn deref(&self) -> &ReceivedMessage {
        self.message()
    }
}

impl fmt::Debug for PulledMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PulledMessage").field(self.message()).finish()
    }
}

/// The first message of each queue that is not acked, and whether it was dropped.
pub(super) fn first_unacked(fetcher: &Fetcher) -> Vec<(UnackedMessage, bool)> {
    let first = |queue: &QueueState| {
        let first = queue.tracker.first_unfinished()?;
        Some((
            UnackedMessage { queue: queue.name.clone(), offset: first.offset, age: first.began.elapsed() },
            first.is_dropped,
        ))
    };
    fetcher.window.read(|buffer| buffer.queues().filter_map(first).collect())
}
