//! A snapshot of a consumer's state, in the same form for all kinds of consumer.

use std::{
    num::NonZeroU32,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use crate::{
    message::{queue::MessageQueue, received::ReceivedMessage},
    observe::load::Bottleneck,
    runtime::sync::Mutex,
};

#[derive(Debug, Default)]
pub(crate) struct Observation {
    /// Whether the whole consumer is paused.
    pub(crate) is_paused: bool,
    /// Whether a message could begin, if a receiver asked for it and the rate limit allowed it.
    pub(crate) has_ready: bool,
    pub(crate) max_rate: Option<NonZeroU32>,
    /// Whether the rate limit allows no message now.
    pub(crate) is_throttled: bool,
    pub(crate) busy_handlers: usize,
    /// The total concurrency limit. Zero if no `run` is active.
    pub(crate) max_handlers: usize,
    /// The queues that have unfinished or waiting messages.
    pub(crate) queues: Vec<QueueObservation>,
    /// What the consumer is waiting for, apart from `queues`.
    pub(crate) awaited: Option<Bottleneck>,
    /// The total lag, excluding queues whose brokers have left the route.
    pub(crate) lag: Option<u64>,
    /// The known backlog of each queue being read.
    pub(crate) backlogs: Vec<(MessageQueue, u64)>,
    pub(crate) outcomes: OutcomeCounts,
}

#[derive(Debug)]
pub(crate) struct QueueObservation {
    pub(crate) name: MessageQueue,
    /// The messages that are known to be left.
    pub(crate) lag: u64,
    /// The offset of its first message that has begun and is not finished.
    pub(crate) first_unfinished: Option<i64>,
    /// How many later messages have started without waiting for `first_unfinished`.
    pub(crate) overtaken: u64,
    /// What the queue's next messages are waiting for, other than a receiver. If the cause is ordering, also
    /// the offset of a message involved.
    pub(crate) wait: Option<(Bottleneck, Option<i64>)>,
}

/// Counts a consumer's successes and failures, both from handlers and from deliveries that the application
/// settles itself.
#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    /// `Relaxed`, because it guards no other memory.
    succeeded: AtomicU64,
    failures: Mutex<Failures>,
}

#[derive(Debug, Default)]
struct Failures {
    attempts: u64,
    messages: u64,
    last_id: String,
}

/// The totals since a consumer was built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OutcomeCounts {
    pub(super) succeeded: u64,
    pub(super) failed: u64,
    /// Like `failed`, but consecutive failures of the same message count once.
    pub(super) failed_messages: u64,
}

impl Outcomes {
    #[inline]
    pub(crate) fn add_success(&self) {
        self.succeeded.fetch_add(1, Relaxed);
    }

    pub(crate) fn add_failure(&self, message: &ReceivedMessage) {
        let mut failures = self.failures.lock();
        failures.attempts += 1;
        if failures.last_id != message.message_id() {
            failures.messages += 1;
            message.message_id().clone_into(&mut failures.last_id);
        }
    }

    pub(crate) fn counts(&self) -> OutcomeCounts {
        let failures = self.failures.lock();
        OutcomeCounts {
            succeeded: self.succeeded.load(Relaxed),
            failed: failures.attempts,
            failed_messages: failures.messages,
        }
    }
}
