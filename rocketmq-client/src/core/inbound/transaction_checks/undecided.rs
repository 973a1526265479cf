//! Warns about transactions that a checker leaves undecided. A broker silently discards the message after its
//! last check, so the warning comes while most checks are still left.

use std::{collections::HashMap, sync::Arc};

use rocketmq_transport::{Excerpt, LogDecision, LogThrottle, Suppressed};
use tokio::time::{Instant, sleep_until};

use crate::{
    message::received::ReceivedMessage,
    runtime::{sync::Mutex, tasks::BackgroundTasks},
};

/// Counts and logs the `Unknown` answers of one producer's checker. After the first few, the warnings about a
/// topic are aggregated into one line with a count.
pub(crate) struct UndecidedLog {
    group: Arc<str>,
    /// The number of such answers, by message id.
    answers: Mutex<HashMap<Box<str>, u32>>,
    /// By topic.
    throttle: LogThrottle<String, Undecided>,
    tasks: BackgroundTasks,
}

/// The transaction that a line names.
struct Undecided {
    message_id: String,
    checks: u32,
}

impl UndecidedLog {
    pub(crate) fn new(group: Arc<str>, tasks: BackgroundTasks) -> Arc<Self> {
        Arc::new(Self { group, answers: Mutex::default(), throttle: LogThrottle::new(), tasks })
    }

    /// Records that the checker has answered `Unknown` for `message`.
    pub(super) fn record(self: &Arc<Self>, message: &ReceivedMessage) {
        // The broker's count includes the checks that went to other producers of the group. A broker that
        // keeps transactions in RocksDB may not send it.
        let of_broker = message.property(CHECK_COUNT).and_then(|count| count.parse().ok());
        let checks = self.count(message.message_id()).max(of_broker.unwrap_or(0));
        if checks < MIN_CHECKS {
            return;
        }
        let topic = Excerpt::name(message.topic()).to_string();
        let undecided = Undecided { message_id: Excerpt::name(message.message_id()).to_string(), checks };
        match self.throttle.record(topic.clone(), undecided, Instant::now()) {
            LogDecision::Write(undecided) => self.write(&topic, &undecided, None),
            LogDecision::Suppress { report_at: Some(due) } => {
                let lines = PendingLines { log: Arc::clone(self), due };
                self.tasks.spawn(async move {
                    sleep_until(due).await;
                    drop(lines);
                });
            }
            LogDecision::Suppress { report_at: None } => {}
        }
    }

    /// Forgets a transaction that the checker has decided.
    pub(super) fn forget(&self, message: &ReceivedMessage) {
        self.answers.lock().remove(message.message_id());
    }

    /// Counts an answer, and returns the number of answers for this message so far.
    fn count(&self, message_id: &str) -> u32 {
        let mut answers = self.answers.lock();
        // Nothing tells a producer that a transaction was discarded, or decided by another producer.
        if answers.len() >= MAX_COUNTED && !answers.contains_key(message_id) {
            answers.clear();
        }
        let count = answers.entry(message_id.into()).or_default();
        *count = count.saturating_add(1);
        *count
    }

    fn write(&self, topic: &str, Undecided { message_id, checks }: &Undecided, folded: Option<u64>) {
        tracing::warn!(
            event = "transaction_undecided",
            group = &*self.group,
            topic,
            message_id,
            checks,
            folded,
            "the checker keeps answering Unknown for a transaction; the broker will discard the message \
             after its last check"
        );
    }
}

/// Writes the aggregated lines on drop: at `due`, or earlier if the client shuts down.
struct PendingLines {
    log: Arc<UndecidedLog>,
    due: Instant,
}

impl Drop for PendingLines {
    fn drop(&mut self) {
        for Suppressed { key, count, sample, .. } in self.log.throttle.take_due(self.due).0 {
            self.log.write(&key, &sample, (count > 1).then_some(count));
        }
    }
}

/// The property in which a broker counts the checks of a half message, including the current one.
const CHECK_COUNT: &str = "TRANSACTION_CHECK_TIMES";
/// The first check that causes a warning. By default it comes after more than a minute, and 12 more follow.
const MIN_CHECKS: u32 = 3;
/// Bounds the memory of the counts to about 1 MiB.
const MAX_COUNTED: usize = 16_384;
