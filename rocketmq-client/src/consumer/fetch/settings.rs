//! The fetch engine's settings, and the rules that distinguish the consumer kinds.
//!
//! The engine never checks which kind of consumer it serves. Each builder fills in [`Rules`], and the code
//! checks the specific rule that it needs.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash},
    sync::Arc,
    time::Duration,
};

use super::{
    buffer::{BufferEntry, BufferRules},
    hook::Hook,
};
use crate::{
    consumer::{
        delivery::retry::{DelayLimit, RetryPolicy},
        offsets::position::{InvalidOffset, QueuePosition},
        settings::{ConsumerSettings, check, guarded},
    },
    error::build::BuildError,
    message::{
        queue::MessageQueue,
        received::{BufferedMessage, ReceivedMessage},
    },
    protocol::offsets::committed_offset::Uncommitted,
};

#[derive(Clone)]
pub(crate) struct FetchSettings {
    pub(crate) rules: Rules,
    /// `None` for the [default](Rules::default_start).
    pub(crate) start: Option<QueuePosition>,
    /// Takes precedence over the group's committed offset, except in the retry topic.
    pub(crate) choose_start: Option<Hook<MessageQueue, Option<QueuePosition>>>,
    pub(crate) invalid_offset: InvalidOffset,
    pub(crate) order: Order,
    pub(crate) max_span: Option<u32>,
    /// The maximum number of pulls in flight per queue.
    pub(crate) max_pulls: usize,
    /// [`Duration::MAX`] if only the application commits.
    pub(crate) commit_interval: Duration,
    /// Whether the consumer leaves its group's offsets untouched: it never commits, and pulls as another
    /// group.
    pub(crate) is_read_only: bool,
    /// Whether handlers keep running after their queue is released, concurrently with its next owner.
    /// Otherwise they are cancelled.
    pub(crate) lets_handlers_finish: bool,
    pub(crate) retry: RetryPolicy,
}

/// Behaviour that is fixed by the consumer kind, and that the application cannot configure.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// Whether each queue has one owner in the group at a time. An ordered consumer then needs the queue's
    /// lock.
    pub(crate) is_exclusive: bool,
    /// Whether an unordered consumer sends failed messages to the retry topic. Otherwise they are retried
    /// from the local buffer.
    pub(crate) has_retry_topic: bool,
    /// Whether dropping a delivery counts as a failure. Otherwise the message blocks the committed
    /// offset, or is redelivered if the consumer is ordered.
    pub(crate) drop_is_failure: bool,
    /// Whether a draining queue still delivers messages that later messages have overtaken, so that its next
    /// owner gets no duplicates.
    pub(crate) fills_gaps: bool,
    /// Whether pulls must stay within their queue's quota of the buffer. For ordered consumers they always
    /// must.
    pub(crate) has_strict_quotas: bool,
    /// Whether handler results and durations are recorded, for operators who query a member.
    pub(crate) keeps_statistics: bool,
    /// Where a queue without a committed offset starts, unless the application has set that.
    pub(crate) default_start: QueuePosition,
    /// See `StartRule::young_queues`.
    pub(crate) young_queues: Uncommitted,
}

/// Which messages in a queue must be processed sequentially.
#[derive(Clone)]
pub(crate) enum Order {
    None,
    Queue,
    ShardingKey,
    Key(Arc<dyn Fn(&ReceivedMessage) -> u64 + Send + Sync>),
}

impl FetchSettings {
    pub(crate) const fn new(rules: Rules) -> Self {
        Self {
            rules,
            start: None,
            choose_start: None,
            invalid_offset: InvalidOffset::Earliest,
            order: Order::None,
            max_span: None,
            max_pulls: 16,
            commit_interval: Duration::from_secs(1),
            is_read_only: false,
            lets_handlers_finish: false,
            retry: RetryPolicy::new(DelayLimit::TwoHours),
        }
    }

    pub(crate) fn check(&self) -> Result<(), BuildError> {
        self.retry.check()?;
        check("max_pulls_per_queue", (1..=256).contains(&self.max_pulls), "must be 1 to 256")
    }

    pub(crate) fn start_position(&self) -> QueuePosition {
        self.start.unwrap_or(self.rules.default_start)
    }

    pub(crate) const fn is_ordered(&self) -> bool {
        !matches!(self.order, Order::None)
    }

    /// Whether ordering is per key, so that messages can overtake a message that waits for its key.
    pub(super) const fn has_keys(&self) -> bool {
        matches!(self.order, Order::ShardingKey | Order::Key(_))
    }

    /// Whether messages may be delivered only while the consumer owns the queue's lock.
    pub(crate) fn needs_locks(&self) -> bool {
        self.is_ordered() && self.rules.is_exclusive
    }

    /// Whether a failed message stays in the buffer, instead of going to the retry topic.
    pub(crate) fn retries_in_place(&self) -> bool {
        self.is_ordered() || !self.rules.has_retry_topic
    }

    /// The number of failed attempts after which a message is dead-lettered.
    pub(crate) fn attempt_limit(&self) -> u32 {
        self.retry.max_attempts.unwrap_or(if self.retries_in_place() { u32::MAX } else { JAVA_ATTEMPTS })
    }

    pub(crate) fn commits_by_itself(&self) -> bool {
        self.commit_interval != Duration::MAX && !self.is_read_only
    }

    pub(super) fn buffer_rules(&self, common: &ConsumerSettings) -> BufferRules {
        BufferRules {
            limits: common.limits,
            prefetch: common.prefetch,
            max_grown_bytes: common.max_grown_bytes,
            max_span: self.max_span,
            has_strict_quotas: self.is_ordered() || self.rules.has_strict_quotas,
            is_ordered: self.is_ordered(),
            fills_gaps: self.rules.fills_gaps,
            needs_leases: self.needs_locks(),
        }
    }
}

impl Order {
    pub(crate) fn by<K: Hash>(key: impl Fn(&ReceivedMessage) -> K + Send + Sync + 'static) -> Self {
        Self::Key(Arc::new(move |message| hash(key(message))))
    }

    /// Builds an ordered consumer's buffer entry for `message`. A hash collision between keys only reduces
    /// concurrency.
    pub(super) fn entry(&self, group: &str, message: BufferedMessage) -> BufferEntry {
        // The message may wait long for its key, and must not keep its whole response in memory meanwhile.
        let message = message.into_packed();
        let key = match self {
            Self::None | Self::Queue | Self::ShardingKey => self.key_without_body(Some(&message.header)),
            Self::Key(key) => message
                .clone()
                .unpack()
                .ok()
                .and_then(|message| guarded(group, "ordered_by", || key(&message)))
                .unwrap_or(0),
        };
        BufferEntry::new(BufferedMessage::Packed(message), Some(key))
    }

    /// The key of a message of which at most the `header` can be read.
    pub(super) fn key_without_body(&self, header: Option<&ReceivedMessage>) -> u64 {
        match self {
            Self::None | Self::Queue | Self::Key(_) => 0,
            Self::ShardingKey => hash(header.and_then(ReceivedMessage::sharding_key)),
        }
    }
}

fn hash(key: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

/// The first delivery plus 16 retries, the default `maxReconsumeTimes` of Java's concurrent listeners.
pub(super) const JAVA_ATTEMPTS: u32 = 17;
