//! What any kind of consumer can tell about itself at one moment.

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
    /// Zero without a run.
    pub(crate) max_handlers: usize,
    /// The queues that have unfinished or waiting messages.
    pub(crate) queues: Vec<QueueObservation>,
    /// What the consumer waits for apart from those queues.
    pub(crate) awaited: Option<Bottleneck>,
    /// Without the queues whose brokers have left the route.
    pub(crate) lag: Option<u64>,
    /// Each queue that is read, with the messages that are known to be left.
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
    /// How many later offsets have begun without waiting for that one.
    pub(crate) overtaken: u64,
    /// What its next messages wait for, other than a receiver. For an order, also the offset of a message that is part of it.
    pub(crate) wait: Option<(Bottleneck, Option<i64>)>,
}

/// Counts how the messages of a consumer have ended, whether a handler or the application has settled them.
#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    /// It synchronises nothing.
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
    /// The failures that were of another message than the one before.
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
