//! The queues of a consumer.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering::Relaxed},
};

use crate::{
    consumer::fetch::{
        fetcher::Fetcher,
        queue::{AssignedQueue, UnackedMessage},
    },
    message::queue::MessageQueue,
};

/// The queues of a consumer, with their progress.
#[derive(Debug, Default)]
pub(super) struct Assignment {
    queues: Mutex<BTreeMap<MessageQueue, Arc<AssignedQueue>>>,
}

/// The result of [`PullConsumer::shutdown`](crate::PullConsumer::shutdown).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PullShutdownReport {
    /// Queues whose offset is committed. Brokers save offsets every 5 s, so one that is killed right afterwards can still lose them.
    pub committed: usize,
    /// Queues whose offset may not be committed, because their broker has not confirmed it in time. Messages that were acked may be received
    /// again.
    pub uncommitted: usize,
    /// Queues whose position was not found, for example because their broker has not responded. No offset was committed for them.
    pub unpositioned: usize,
    /// Messages that were received and not acked. They are received again.
    pub unacked: u64,
    /// Messages that were passed over because they cannot be read, see [`PullConsumerBuilder::on_unreadable`](crate::PullConsumerBuilder::on_unreadable).
    pub unreadable: u64,
    /// Messages that the broker deleted before they were pulled, and those after them that [`InvalidOffset::Latest`](crate::InvalidOffset::Latest)
    /// has passed over.
    pub skipped: u64,
    /// How often a queue had lost its last messages, as after a failover. If that happened before the start of the consumer, it has missed the
    /// messages that took their offsets until then.
    pub truncated: u64,
}

impl Assignment {
    /// The progress of `queue`, which is added if it is new.
    pub(super) fn queue(&self, queue: MessageQueue) -> Arc<AssignedQueue> {
        let new = |queue: &MessageQueue| Arc::new(AssignedQueue::new(queue.clone()));
        Arc::clone(self.queues().entry(queue).or_insert_with_key(new))
    }

    pub(super) fn remove(&self, queue: &MessageQueue) {
        self.queues().remove(queue);
    }

    /// The progress of `queue`, unless the consumer does not know it.
    pub(super) fn find(&self, queue: &MessageQueue) -> Option<Arc<AssignedQueue>> {
        self.queues().get(queue).cloned()
    }

    /// The queues for which `take` returns an offset to commit, ordered by broker.
    pub(super) fn offsets(&self, take: fn(&AssignedQueue) -> Option<i64>) -> Vec<(Arc<AssignedQueue>, i64)> {
        self.queues().values().filter_map(|queue| Some((Arc::clone(queue), take(queue)?))).collect()
    }

    /// The first message of each queue that is not acked, and whether it was dropped.
    pub(super) fn unacked(&self) -> Vec<(UnackedMessage, bool)> {
        self.queues().values().filter_map(|queue| queue.first_unacked()).collect()
    }

    pub(super) fn report(&self, fetcher: &Fetcher) -> PullShutdownReport {
        let (unreadable, skipped) = (fetcher.unreadable.load(Relaxed), fetcher.skipped.load(Relaxed));
        let mut report = PullShutdownReport {
            unreadable,
            skipped,
            truncated: fetcher.truncated.load(Relaxed),
            ..PullShutdownReport::default()
        };
        for queue in self.queues().values() {
            report.unacked += queue.unacked();
            match queue.is_committed() {
                Some(true) => report.committed += 1,
                Some(false) => report.uncommitted += 1,
                None => report.unpositioned += usize::from(queue.is_assigned()),
            }
        }
        report
    }

    fn queues(&self) -> MutexGuard<'_, BTreeMap<MessageQueue, Arc<AssignedQueue>>> {
        // No code that can panic runs under the lock while the map is inconsistent.
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
