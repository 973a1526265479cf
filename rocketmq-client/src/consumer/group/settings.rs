//! The settings that only a group consumer has.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash},
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use super::allocation::{Allocation, AllocationStrategy};
use crate::{
    consumer::{fetch::position::QueuePosition, handler::observed_process::BeforeProcess, settings::check},
    error::build::BuildError,
    message::{
        properties::SHARDING_KEY,
        queue::MessageQueue,
        received::{PackedMessage, ReceivedMessage},
    },
};

#[derive(Clone)]
pub(super) struct GroupSettings {
    pub(super) start: QueuePosition,
    pub(super) strategy: Arc<dyn AllocationStrategy>,
    pub(super) order: Order,
    /// The offsets file of a broadcasting member.
    pub(super) broadcast: Option<PathBuf>,
    pub(super) max_attempts: Option<u32>,
    pub(super) max_span: u32,
    pub(super) retry_delay: Duration,
    pub(super) process_timeout: Duration,
    pub(super) handover_timeout: Duration,
    pub(super) rebalance_interval: Duration,
    pub(super) commit_interval: Duration,
    pub(super) before_process: Option<BeforeProcess>,
    pub(super) on_assigned: Option<QueueHook>,
    pub(super) on_revoked: Option<QueueHook>,
}

pub(super) type QueueHook = Arc<dyn Fn(&[MessageQueue]) + Send + Sync>;

/// Which messages of a queue follow each other.
#[derive(Clone)]
pub(super) enum Order {
    None,
    Queue,
    ShardingKey,
    Key(Arc<dyn Fn(&ReceivedMessage) -> u64 + Send + Sync>),
}

impl Default for GroupSettings {
    fn default() -> Self {
        Self {
            start: QueuePosition::Latest,
            strategy: Arc::new(Allocation::Average),
            order: Order::None,
            broadcast: None,
            max_attempts: None,
            max_span: 2_000,
            retry_delay: Duration::from_secs(1),
            process_timeout: Duration::from_secs(15 * 60),
            handover_timeout: Duration::from_secs(10),
            rebalance_interval: Duration::from_secs(2),
            commit_interval: Duration::from_secs(5),
            before_process: None,
            on_assigned: None,
            on_revoked: None,
        }
    }
}

impl GroupSettings {
    pub(super) fn check(&self) -> Result<(), BuildError> {
        let is_within =
            |time, seconds| (Duration::from_millis(1)..=Duration::from_secs(seconds)).contains(time);
        check("start", !matches!(self.start, QueuePosition::Offset(..0)), "must be no negative offset")?;
        check("max_attempts", self.max_attempts != Some(0), "must be at least 1")?;
        check("max_span", self.max_span > 0, "must be at least 1")?;
        check(
            "retry_delay",
            is_within(&self.retry_delay, MAX_RETRY_DELAY.as_secs()),
            "must be 1 ms to 2 hours",
        )?;
        check("process_timeout", !self.process_timeout.is_zero(), "must be longer than zero")?;
        check("handover_timeout", is_within(&self.handover_timeout, 30), "must be 1 ms to 30 s")?;
        check("rebalance_interval", is_within(&self.rebalance_interval, 20), "must be 1 ms to 20 s")?;
        check("commit_interval", is_within(&self.commit_interval, 3_600), "must be 1 ms to 1 hour")
    }

    pub(super) const fn is_ordered(&self) -> bool {
        !matches!(self.order, Order::None)
    }

    /// Whether no message may begin without the lock of its queue.
    pub(super) const fn needs_locks(&self) -> bool {
        self.is_ordered() && self.broadcast.is_none()
    }

    /// Whether a failed message stays in the buffer, instead of going to the retry topic.
    pub(super) const fn retries_in_place(&self) -> bool {
        self.is_ordered() || self.broadcast.is_some()
    }

    pub(super) fn attempt_limit(&self) -> u32 {
        self.max_attempts.unwrap_or(if self.retries_in_place() { u32::MAX } else { 17 })
    }
}

impl Order {
    /// Keys with the same hash only lose their concurrency.
    pub(super) fn key(&self, message: &PackedMessage) -> Option<u64> {
        Some(match self {
            Self::None => return None,
            Self::Queue => 0,
            Self::ShardingKey => key_hash(message.header.property(SHARDING_KEY)),
            Self::Key(key) => message
                .clone()
                .unpack()
                .ok()
                .and_then(|message| guarded("ordered_by", || key(&message)))
                .unwrap_or(0),
        })
    }
}

pub(super) fn key_hash(key: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

/// Calls the function that the application has given as `setting`. Its panic does not end a task of the consumer.
pub(super) fn guarded<T>(setting: &str, call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call))
        .inspect_err(|_| tracing::error!(setting, "a function of the application has panicked"))
        .ok()
}

/// The last of the delay levels of brokers.
pub(super) const MAX_RETRY_DELAY: Duration = Duration::from_secs(2 * 3_600);
