//! [`GroupDelivery`], a received message that the application has to settle.

use std::{fmt, ops::Deref, time::Duration};

use crate::{
    consumer::{
        delivery::{
            handler::error::{FailureAction, HandlerError},
            retry::FailureReason,
        },
        error::SettleError,
        fetch::delivery::Fetched,
    },
    message::received::ReceivedMessage,
};

/// A message returned by [`GroupConsumer::receive`](crate::GroupConsumer::receive).
///
/// Settle it with [`ack`](Self::ack), [`retry`](Self::retry) or [`dead_letter`](Self::dead_letter). Until
/// then, its queue's offset cannot be committed past it.
///
/// Dropping an unsettled delivery counts as a failure, and is logged. This member redelivers the message
/// after the [retry delay](crate::GroupConsumerBuilder::retry_delays), or moves it to the dead-letter queue
/// if this was the last attempt.
#[must_use = "a message that is not settled is delivered again"]
pub struct GroupDelivery(pub(super) Fetched);

impl GroupDelivery {
    /// The message.
    #[must_use]
    pub const fn message(&self) -> &ReceivedMessage {
        self.0.message()
    }

    /// Returns whether the member has released the message's queue, or the queue's lock may have expired. If
    /// so, another member may be processing the message.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.0.is_revoked()
    }

    /// Acknowledges the message. No request is sent: offsets are committed periodically, and before a queue
    /// is released.
    pub fn ack(self) {
        self.0.ack();
    }

    /// Gives back an unprocessed message for immediate redelivery. This does not count as a failure, and uses
    /// up no attempt.
    pub fn release(self) {
        self.0.release(Duration::ZERO);
    }

    /// Marks the message as failed. It is redelivered, or moved to the dead-letter queue if this was its
    /// [last attempt](crate::GroupConsumerBuilder::max_attempts).
    ///
    /// A copy is sent to the retry topic, from which any member may receive it. An ordered or broadcasting
    /// member redelivers the message from its own buffer instead. Nothing is sent for a
    /// [revoked](Self::is_revoked) message, because the next owner receives it anyway.
    ///
    /// # Errors
    ///
    /// Fails if no broker confirms the copy. The message is not lost: this member redelivers it 5 s later.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, this member delivers the message again, and the broker may have a copy as
    /// well.
    pub async fn retry(self) -> Result<(), SettleError> {
        self.0.fail(FailureAction::Retry, &FailureReason::error(RETRIED)).await
    }

    /// Like [`retry`](Self::retry), but redelivers the message after `delay`, which is capped at 2 hours.
    ///
    /// For the retry topic, the delay is rounded up to one of the brokers' default delay levels: 1, 5, 10 or
    /// 30 s; 1 to 10, 20 or 30 minutes; 1 or 2 hours.
    ///
    /// # Errors
    ///
    /// See [`retry`](Self::retry), also for cancel safety.
    pub async fn retry_after(self, delay: Duration) -> Result<(), SettleError> {
        self.0.fail(FailureAction::RetryAfter(delay), &FailureReason::error(RETRIED)).await
    }

    /// Moves the message to the dead-letter queue `%DLQ%<group>`, and logs `reason`. With
    /// [`dead_letter_details`](crate::GroupConsumerBuilder::dead_letter_details), the letter has it too.
    ///
    /// # Errors
    ///
    /// See [`retry`](Self::retry), also for cancel safety.
    pub async fn dead_letter(self, reason: &str) -> Result<(), SettleError> {
        self.0.fail(FailureAction::DeadLetter, &FailureReason::error(reason)).await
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
