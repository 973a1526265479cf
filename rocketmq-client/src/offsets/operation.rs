//! The operations that an offset call can apply to its queues.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use tokio::time::Instant;

use super::error::OffsetError;
use crate::{
    message::{queue::MessageQueue, validate},
    protocol::offsets::committed_offset::Uncommitted,
};

/// Selects which message a search by time returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum TimeBoundary {
    /// The first message stored at or after the time. If there is none, the result is the queue's end offset.
    /// This is the default.
    #[default]
    Lower,
    /// The last message stored at or before the time. If there is none, the result is the queue's earliest
    /// offset.
    Upper,
}

/// What a call does with each of its queues.
#[derive(Debug)]
pub(super) enum OffsetOperation {
    Earliest,
    Latest,
    AtTime { timestamp_ms: i64, boundary: TimeBoundary },
    FirstStored { group: Arc<str> },
    EndBefore { time: Instant, group: Arc<str> },
    Committed { group: Arc<str>, otherwise: Uncommitted },
    Reported { group: Arc<str> },
    Commit { group: Arc<str>, offsets: HashMap<MessageQueue, i64> },
}

impl OffsetOperation {
    /// The search for `time`. Times before 1970 count as 1970.
    pub(super) fn at_time(time: SystemTime, boundary: TimeBoundary) -> Self {
        let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self::AtTime { timestamp_ms: i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX), boundary }
    }

    /// Whether the operation changes nothing at the broker.
    pub(super) const fn is_read(&self) -> bool {
        !matches!(self, Self::Commit { .. })
    }

    /// Whether a broker can list the results for all queues of a topic.
    pub(super) const fn can_be_listed(&self) -> bool {
        matches!(
            self,
            Self::Earliest | Self::Latest | Self::Committed { otherwise: Uncommitted::NotFound, .. }
        )
    }

    /// The consumer group that the operation concerns, if any.
    pub(super) const fn group(&self) -> Option<&Arc<str>> {
        match self {
            Self::Earliest | Self::Latest | Self::AtTime { .. } => None,
            Self::FirstStored { group }
            | Self::EndBefore { group, .. }
            | Self::Committed { group, .. }
            | Self::Reported { group }
            | Self::Commit { group, .. } => Some(group),
        }
    }

    /// The name in log lines.
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Earliest | Self::FirstStored { .. } => "earliest",
            Self::Latest | Self::EndBefore { .. } => "latest",
            Self::AtTime { .. } => "at_time",
            Self::Committed { .. } | Self::Reported { .. } => "committed",
            Self::Commit { .. } => "commit",
        }
    }

    /// Checks what does not depend on the broker.
    pub(super) fn check(&self, queue: &MessageQueue) -> Result<(), OffsetError> {
        match self {
            Self::Committed { group, .. } | Self::Commit { group, .. } if !validate::is_group(group) => {
                Err(OffsetError::InvalidGroup)
            }
            Self::Commit { offsets, .. } if offsets[queue] < 0 => {
                Err(OffsetError::NegativeOffset(offsets[queue]))
            }
            _ => Ok(()),
        }
    }
}
