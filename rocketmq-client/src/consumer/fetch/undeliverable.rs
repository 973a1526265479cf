//! Entries of the buffer that must not reach the application, and must not be skipped either. The consumer
//! fails them itself.

use std::time::Duration;

use super::buffer::EntryContent;
use crate::message::received::{CorruptMessage, ReceivedMessage};

pub(super) enum Undeliverable {
    Unreadable(CorruptMessage),
    /// A retry that the member's subscriptions do not cover. During a deployment, it belongs to a member with
    /// other subscriptions.
    Unsubscribed(ReceivedMessage),
}

impl Undeliverable {
    /// What can be read of the message.
    pub(super) const fn header(&self) -> Option<&ReceivedMessage> {
        match self {
            Self::Unreadable(error) => error.header(),
            Self::Unsubscribed(message) => Some(message),
        }
    }

    pub(super) fn set_attempt(&mut self, attempt: u32) {
        match self {
            Self::Unreadable(error) => error.header_mut().into_iter().for_each(|it| it.set_attempt(attempt)),
            Self::Unsubscribed(message) => message.set_attempt(attempt),
        }
    }

    /// The form in which it returns to the buffer.
    pub(super) fn content(&self) -> EntryContent {
        match self {
            Self::Unreadable(error) => EntryContent::Unreadable(Box::new(error.clone())),
            Self::Unsubscribed(message) => EntryContent::Message(message.clone().into()),
        }
    }
}

/// How many entries a consumer fails at the same time. Others stay in the buffer, which limits the pulls.
pub(super) const MAX_FAILING: usize = 32;
/// How long an entry stays in the buffer if it could not be failed. Without a pause, the receiver that has
/// taken it would take it again without ever yielding.
pub(super) const MIN_PAUSE: Duration = Duration::from_millis(50);
