//! The settings of the consumers that pull, and the rules in which these consumers differ.
//!
//! No file of this folder knows which kind of consumer it serves. Each builder fills in [`Rules`], and the code asks for the rule that it needs.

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
        flow::window::{Prefetch, Size},
        offsets::position::{InvalidOffset, QueuePosition},
        settings::{check, guarded},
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
    pub(crate) start: QueuePosition,
    /// Goes before the offset of the group, except in the retry topic.
    pub(crate) choose_start: Option<Hook<MessageQueue, Option<QueuePosition>>>,
    pub(crate) invalid_offset: InvalidOffset,
    pub(crate) order: Order,
    pub(crate) max_span: Option<u32>,
    /// The most pulls of one queue that are in flight at the same time.
    pub(crate) max_pulls: usize,
    /// [`Duration::MAX`] if only the application commits.
    pub(crate) commit_interval: Duration,
    /// Whether it leaves the position of its group as it is: it commits nothing, and pulls as another group.
    pub(crate) is_read_only: bool,
    /// Whether handlers go on after the release of their queue, beside its next owner. Otherwise they are stopped.
    pub(crate) lets_handlers_finish: bool,
    pub(crate) retry: RetryPolicy,
}

/// The behaviour that the kind of a consumer fixes, and that the application cannot set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// Whether each queue has one owner in the group at a time. An ordered owner needs the lock of the queue.
    pub(crate) is_exclusive: bool,
    /// Whether a failed message goes through the retry topic, unless the consumer is ordered. Otherwise it is repeated in place.
    pub(crate) has_retry_topic: bool,
    /// Whether a message goes to the dead letters after its last attempt. Otherwise it is logged and skipped.
    pub(crate) has_dead_letters: bool,
    /// Whether the application fails a delivery by dropping it. Otherwise the message holds the offset back, or is repeated if it is ordered.
    pub(crate) drop_is_failure: bool,
    /// Whether a queue that is given up still hands out the messages that others have overtaken, so that its next owner repeats nothing.
    pub(crate) fills_gaps: bool,
    /// Whether no pull may exceed its queue's share of the buffer. That always holds in an ordered consumer.
    pub(crate) has_strict_shares: bool,
    /// Whether the results and times of handlers are recorded, for operators who ask a member.
    pub(crate) keeps_statistics: bool,
    /// Where a new group begins a queue whose first message is still in the broker's memory: at offset 0, or at its start position.
    pub(crate) young_queues: Uncommitted,
}

/// Which messages of a queue follow each other.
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
            start: QueuePosition::Latest,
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

    pub(crate) const fn is_ordered(&self) -> bool {
        !matches!(self.order, Order::None)
    }

    /// Whether a message of a queue can overtake one that waits for its key.
    pub(super) const fn has_keys(&self) -> bool {
        matches!(self.order, Order::ShardingKey | Order::Key(_))
    }

    /// Whether no message may begin without the lock of its queue.
    pub(crate) fn needs_locks(&self) -> bool {
        self.is_ordered() && self.rules.is_exclusive
    }

    /// Whether a failed message stays in the buffer, instead of going to the retry topic.
    pub(crate) fn retries_in_place(&self) -> bool {
        self.is_ordered() || !self.rules.has_retry_topic
    }

    /// The attempt whose failure makes a dead letter.
    pub(crate) fn attempt_limit(&self) -> u32 {
        self.retry.max_attempts.unwrap_or(if self.retries_in_place() { u32::MAX } else { JAVA_ATTEMPTS })
    }

    pub(crate) fn commits_by_itself(&self) -> bool {
        self.commit_interval != Duration::MAX && !self.is_read_only
    }

    pub(super) fn buffer_rules(&self, limits: Size, prefetch: Prefetch) -> BufferRules {
        BufferRules {
            limits,
            prefetch,
            max_span: self.max_span,
            has_strict_shares: self.is_ordered() || self.rules.has_strict_shares,
            fills_gaps: self.rules.fills_gaps,
            needs_leases: self.needs_locks(),
        }
    }
}

impl Order {
    pub(crate) fn by<K: Hash>(key: impl Fn(&ReceivedMessage) -> K + Send + Sync + 'static) -> Self {
        Self::Key(Arc::new(move |message| hash(key(message))))
    }

    /// The entry of `message` in the buffer of an ordered consumer. Keys with the same hash only lose their concurrency.
    pub(super) fn entry(&self, message: BufferedMessage) -> BufferEntry {
        // The message may wait long for its key, and must not keep its whole response in memory meanwhile.
        let message = message.into_packed();
        let key = match self {
            Self::None | Self::Queue => 0,
            Self::ShardingKey => hash(message.header.sharding_key()),
            Self::Key(key) => message
                .clone()
                .unpack()
                .ok()
                .and_then(|message| guarded("ordered_by", || key(&message)))
                .unwrap_or(0),
        };
        BufferEntry::new(BufferedMessage::Packed(message), Some(key))
    }
}

fn hash(key: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

/// The default `maxReconsumeTimes` of Java's concurrent listeners, and the first delivery.
const JAVA_ATTEMPTS: u32 = 17;
