//! Where `rmq consume` has its messages from.

use std::{fmt, ops::Deref};

use rocketmq_client::{ReceiveError, ReceivedMessage};

use super::watch::StatusWatch;

/// A consumer, and what happens to its messages after they were written.
pub(super) trait MessageSource {
    type Message: Deref<Target = ReceivedMessage>;

    /// Follows the status of the consumer.
    fn watch(&self) -> StatusWatch;

    /// Waits for the next message. Cancel safe.
    async fn receive(&mut self) -> Result<Self::Message, ReceiveError>;

    /// Acks a message that was written, if acks are wanted.
    async fn add_written(&mut self, message: Self::Message);

    /// Adds a message that could not be written.
    fn add_unwritten(&mut self, message: Self::Message);

    /// Ends the consumer.
    async fn finish(self) -> impl SourceReport;
}

/// The counts at the end of a run, as they are printed.
pub(super) trait SourceReport: fmt::Display {
    /// Whether every ack was confirmed.
    fn is_complete(&self) -> bool;
}
