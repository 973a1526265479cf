//! The response to a request for a queue's earliest store time.

use rocketmq_transport::{Fields, Header};

/// The response header. The request uses an
/// [`OffsetRequest`](crate::protocol::offsets::offset::OffsetRequest).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EarliestTime {
    /// Milliseconds since the Unix epoch. -1 for a queue without messages.
    pub(crate) timestamp: i64,
}

impl Header for EarliestTime {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.int("timestamp", self.timestamp);
    }
}
