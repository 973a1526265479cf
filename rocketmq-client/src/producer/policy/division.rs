//! Why a batch that the producer has formed itself must not go to the picked broker as a whole.
//!
//! The send then ends without a request, and leaves a [`Division`] in its `Retries`. The batch's sender sends
//! the *head*, usually one message, by itself. If the messages have an order, the rest waits for the head.

use crate::{
    message::{Message, queue::MessageQueue},
    producer::state::keyless::is_keyless,
};

/// Asks the sender of a batch to send its head first.
pub(crate) struct Division {
    pub(crate) cause: DivisionCause,
    /// The queue that was picked for the batch. The head has to try it first.
    pub(crate) queue: MessageQueue,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DivisionCause {
    /// The broker is due for a durability probe. A failed probe leaves a copy of each message in it.
    Probe,
    /// The broker has not shown that it accepts messages without keys in this topic.
    Keyless,
}

impl Division {
    /// The number of leading `messages` of the batch that form the head, if their order has to be kept.
    pub(crate) fn head_len<'m>(&self, messages: impl Iterator<Item = &'m Message>) -> usize {
        match self.cause {
            DivisionCause::Probe => 1,
            DivisionCause::Keyless => messages.take_while(|message| !is_keyless(message)).count().max(1),
        }
    }
}
