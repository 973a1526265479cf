//! How the buffer wakes the tasks of a queue. It only collects the signals; they are sent after its lock is
//! released.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use tokio::sync::Notify;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// The epoch or the phase of the queue has changed, or it was resumed.
    Changed,
    /// The pull that waits for demand can be made.
    Demand,
    /// A failed message has got a delay.
    Delay,
    /// The queue has begun or was moved, and its offset should be committed before the next interval.
    CommitSoon,
    /// The queue is being given up, and its offset should be committed at once.
    CommitNow,
    /// A queue that is being given up has no message in progress any more.
    Drained,
}

/// What the tasks of one queue wait for.
#[derive(Debug, Default)]
pub(crate) struct QueueSignals {
    pub(crate) changed: Arc<Notify>,
    pub(crate) demand: Notify,
    pub(crate) delay: Notify,
    pub(crate) broker: Arc<BrokerSignals>,
}

/// What the tasks for all queues of a broker wait for.
#[derive(Debug, Default)]
pub(crate) struct BrokerSignals {
    /// Wakes the commit loop.
    pub(crate) commit: Notify,
    /// Set before `commit` is notified, which publishes it.
    pub(crate) commits_soon: AtomicBool,
    /// Held during a commit, so that none replaces a later one. True once the offsets were repeated after the
    /// close.
    pub(crate) commit_lock: tokio::sync::Mutex<bool>,
    /// Wakes the task that releases queues, because one has drained or a commit has ended.
    pub(crate) progress: Notify,
}

/// The signals to send once the lock is released.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct DueSignals(pub(super) Vec<(Arc<QueueSignals>, Signal)>);

impl DueSignals {
    #[inline]
    pub(crate) fn send(self) {
        self.0.iter().for_each(|(queue, signal)| queue.send(*signal));
    }
}

impl QueueSignals {
    fn send(&self, signal: Signal) {
        match signal {
            Signal::Changed => self.changed.notify_waiters(),
            Signal::Demand => self.demand.notify_one(),
            Signal::Delay => self.delay.notify_one(),
            Signal::CommitSoon => {
                self.broker.commits_soon.store(true, Relaxed);
                self.broker.commit.notify_one();
            }
            Signal::CommitNow => self.broker.commit.notify_one(),
            Signal::Drained => self.broker.progress.notify_one(),
        }
    }
}
