//! The interface that the three modes of `rmq consume` share.

use std::{fmt, num::NonZeroUsize, ops::Deref};

use rocketmq_client::{ReceiveError, ReceivedMessage};

use super::watch::StatusWatch;

/// A consumer, and what happens to its messages after they were written.
pub(super) trait MessageSource {
    type Message: Deref<Target = ReceivedMessage>;

    /// Follows the status of the consumer.
    fn watch(&self) -> StatusWatch;

    /// Waits for the next message, and returns it with those that are buffered, up to `max`. Cancel safe.
    async fn receive(&mut self, max: NonZeroUsize) -> Result<Vec<Self::Message>, ReceiveError>;

    /// What the user can do about an error of [`receive`](Self::receive), as a suffix of its text.
    fn advice(&self, _: &ReceiveError) -> &'static str {
        ""
    }

    /// Acks a message that was written, if acks are wanted.
    async fn add_written(&mut self, message: Self::Message);

    /// Adds a message that could not be written.
    fn add_unwritten(&mut self, message: Self::Message);

    /// Shuts the consumer down.
    async fn finish(self) -> impl SourceReport;
}

/// The counts at the end of a run, as they are printed.
pub(super) trait SourceReport: fmt::Display {
    /// Whether every ack was confirmed.
    fn is_complete(&self) -> bool;
}

/// The counts of a consumer that commits offsets.
pub(super) struct OffsetCounts {
    pub(super) acked: u64,
    pub(super) committed: usize,
    pub(super) uncommitted: usize,
    pub(super) unreadable: u64,
    pub(super) skipped: u64,
    pub(super) truncated: u64,
}

impl SourceReport for OffsetCounts {
    fn is_complete(&self) -> bool {
        self.uncommitted == 0 && self.unreadable == 0
    }
}

impl fmt::Display for OffsetCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "acked: {}, queues with a committed offset: {}", self.acked, self.committed)?;
        let counts = [
            ("queues whose offset was not committed", self.uncommitted as u64),
            ("attempts at unreadable messages", self.unreadable),
            ("deleted before they were read", self.skipped),
            ("queues truncated by their broker", self.truncated),
        ];
        counts
            .iter()
            .filter(|(_, count)| *count > 0)
            .try_for_each(|(name, count)| write!(f, ", {name}: {count}"))
    }
}
