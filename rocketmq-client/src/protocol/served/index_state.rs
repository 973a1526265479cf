//! The header of the response to a query by key, which this client does not read.

use rocketmq_transport::{Fields, Header};

/// The progress of a broker's index (`QueryMessageResponseHeader`). Java clients discard a response without
/// it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct IndexState {
    /// When the last indexed message was stored, in milliseconds since the Unix epoch.
    pub(crate) last_timestamp: i64,
    /// The position of that message in the broker's log.
    pub(crate) last_log_offset: i64,
}

impl Header for IndexState {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.int("indexLastUpdateTimestamp", self.last_timestamp);
        fields.int("indexLastUpdatePhyoffset", self.last_log_offset);
    }
}
