//! The retries of a group that wait in one queue.

use std::{fmt, ops::Range};

use rocketmq_transport::Excerpt;

use crate::message::queue::MessageQueue;

/// Retries that nobody consumes, because they are in the retry topic of a consumer kind that the group does
/// not use.
///
/// A [`PopConsumer`](crate::PopConsumer) and a [`GroupConsumer`](crate::GroupConsumer) each read only their
/// own retry topic. Running members show which kind a group uses. Without members, a group that has ever had
/// a `GroupConsumer` counts as that kind. [`Admin::recover_retries`](crate::Admin::recover_retries) moves the
/// messages to the right topic. `Display` prints one line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StrandedRetries {
    /// The queue of the retry topic.
    pub queue: MessageQueue,
    /// The offsets of the unread messages.
    pub offsets: Range<i64>,
    /// For POP retries, the original topic. `None` for a group consumer's retries.
    pub pop_topic: Option<String>,
}

impl StrandedRetries {
    /// The number of messages.
    #[must_use]
    pub const fn count(&self) -> u64 {
        self.offsets.end.abs_diff(self.offsets.start)
    }
}

impl fmt::Display for StrandedRetries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let readers = if self.pop_topic.is_some() { "POP" } else { "group" };
        write!(f, "{} in {} (read only by {readers} consumers)", self.count(), Excerpt::text(&self.queue))
    }
}
