//! What a pull returns.

use std::sync::Arc;

use super::queue::{AssignedQueue, LastMessage, PullSeries};
use crate::{
    consumer::{error::ReceiveError, window::Buffered},
    message::received::{BufferedMessage, CorruptMessage},
};

/// What a pull has put into the buffer: a message, or why there are no more.
#[derive(Debug)]
pub(crate) struct Pulled {
    pub(crate) queue: Arc<AssignedQueue>,
    pub(crate) series: PullSeries,
    pub(crate) content: PulledContent,
}

#[derive(Debug)]
pub(crate) enum PulledContent {
    Message(BufferedMessage),
    /// With the lowest offset that it can have. It waits in the buffer, so that no commit passes it before it is reported.
    Unreadable(i64, Box<CorruptMessage>),
    Failure(Box<ReceiveError>),
}

impl PulledContent {
    pub(crate) fn as_last_message(&self) -> Option<LastMessage> {
        let Self::Message(message) = self else { return None };
        Some(LastMessage { offset: message.queue_offset(), stored_at: message.stored_at() })
    }
}

impl Buffered for Pulled {
    fn body_len(&self) -> usize {
        match &self.content {
            PulledContent::Message(message) => message.stored_len(),
            PulledContent::Unreadable(..) | PulledContent::Failure(_) => 0,
        }
    }
}
