//! A message that the application processes, and what becomes of it.

use std::{fmt, ops::Deref, time::Duration};

use rocketmq_transport::Excerpt;

use crate::{
    consumer::{
        delivery::handler::error::{FailureAction, HandlerError},
        error::SettleError,
        fetch::delivery::Fetched,
    },
    message::received::ReceivedMessage,
};

/// A message that [`GroupConsumer::receive`](crate::GroupConsumer::receive) has returned.
///
/// The offset of its queue does not pass it until it is settled. One that is dropped before has failed: it is logged and repeated in place
/// after its [delay](crate::GroupConsumerBuilder::retry_delays), or becomes a dead letter in its last attempt.
#[must_use = "a message that is not settled is delivered again"]
pub struct GroupDelivery(pub(super) Fetched);

impl GroupDelivery {
    /// The message.
    #[must_use]
    pub const fn message(&self) -> &ReceivedMessage {
        self.0.message()
    }

    /// Whether the member has released the queue, or its lock may have expired. Another member may be processing the message then.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.0.is_revoked()
    }

    /// Marks the message as processed. Sends nothing: offsets are committed at intervals, and before a queue is released.
    pub fn ack(self) {
        self.0.ack();
    }

    /// Returns a message that was not processed, so that it is delivered again at once, in the same attempt. This is no failure.
    pub fn release(self) {
        self.0.release(Duration::ZERO);
    }

    /// Marks the message as failed. It is delivered again, or becomes a dead letter in its [last attempt](crate::GroupConsumerBuilder::max_attempts).
    ///
    /// It goes through the retry topic, to any member. An ordered or broadcasting member repeats it in place. For a
    /// [revoked](Self::is_revoked) message nothing is sent, since the next owner receives it.
    ///
    /// # Errors
    ///
    /// No broker has confirmed its copy. The message is not lost: this member delivers it again 5 s later.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, this member delivers the message again, and the broker may have a copy as well.
    pub async fn retry(self) -> Result<(), SettleError> {
        self.0.fail(FailureAction::Retry, RETRIED).await
    }

    /// As [`retry`](Self::retry), after `delay` and 2 hours at most. For the retry topic it is rounded up to a default delay level of brokers:
    /// 1, 5, 10 or 30 s, 1 to 10, 20 or 30 minutes, 1 or 2 hours.
    ///
    /// # Errors
    ///
    /// As for [`retry`](Self::retry), whose cancel safety applies as well.
    pub async fn retry_after(self, delay: Duration) -> Result<(), SettleError> {
        self.0.fail(FailureAction::RetryAfter(delay), RETRIED).await
    }

    /// Moves the message to the topic `%DLQ%<group>`, and logs `reason`. A broadcasting member only logs and counts it.
    ///
    /// # Errors
    ///
    /// As for [`retry`](Self::retry), whose cancel safety applies as well.
    pub async fn dead_letter(self, reason: &str) -> Result<(), SettleError> {
        let reason = Excerpt::message(reason).to_string();
        self.0.fail(FailureAction::DeadLetter, &reason).await
    }

    pub(crate) async fn conclude(self, result: Result<(), HandlerError>) -> Result<(), SettleError> {
        self.0.conclude(result).await
    }
}

impl Deref for GroupDelivery {
    type Target = ReceivedMessage;

    fn deref(&self) -> &ReceivedMessage {
        self.message()
    }
}

impl fmt::Debug for GroupDelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("GroupDelivery").field(self.message()).finish()
    }
}

const RETRIED: &str = "the application has asked for a retry in the last attempt";
