//! The result of a shutdown.

use crate::consumer::handler::report::ConsumerReport;

/// The result of [`GroupConsumer::shutdown`](crate::GroupConsumer::shutdown).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupShutdownReport {
    /// The messages of all calls of [`run`](crate::GroupConsumer::run) since the consumer was built. One is `acked` if it was finished while
    /// the member had its queue, and `unconfirmed` if later. The next owner receives those that were `stopped`.
    pub processed: ConsumerReport,
    /// Queues whose offset was committed at the end.
    pub committed: usize,
    /// Queues whose offset was not confirmed in time. Messages that were processed may be received again.
    pub uncommitted: usize,
    /// Messages that were still in progress when the time was up. The next owner receives them, and those after them.
    pub unfinished: u64,
    /// Messages that this member has moved to the dead letters, or has given up if it broadcasts.
    pub dead_letters: u64,
    /// Messages that were passed over because they [cannot be read](crate::GroupConsumerBuilder::on_unreadable).
    pub unreadable: u64,
    /// Messages that a broker deleted before they were pulled.
    pub skipped: u64,
    /// How often a queue had lost its last messages, as after a failover.
    pub truncated: u64,
    /// Whether all brokers have confirmed that the member has left. Otherwise its share has no owner until its connections close, or for 120 s.
    pub left: bool,
}
