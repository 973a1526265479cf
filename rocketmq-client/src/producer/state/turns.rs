//! Counts a topic's batches in flight, so that a partly filled batch collects more messages while the link is
//! busy.
//!
//! The sender of a batch holds a [`Turn`] during the send. Dropping it wakes the waiting batch tasks.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use tokio::sync::Notify;

/// A soft limit on one topic's in-flight batches without sharding keys.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    in_flight: AtomicUsize,
    /// Notified when the number falls below [`MAX_IN_FLIGHT`].
    freed: Notify,
}

/// Counts a batch as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct Turn(Arc<Turns>);

impl Turns {
    /// Takes a turn even beyond the limit, for a batch that is full or may wait no longer.
    pub(crate) fn take(self: &Arc<Self>) -> Turn {
        self.in_flight.fetch_add(1, SeqCst);
        Turn(Arc::clone(self))
    }

    /// Takes a turn if fewer than [`MAX_IN_FLIGHT`] are taken.
    pub(crate) fn try_take(self: &Arc<Self>) -> Option<Turn> {
        let add = |count| (count < MAX_IN_FLIGHT).then_some(count + 1);
        self.in_flight.fetch_update(SeqCst, SeqCst, add).ok().map(|_| Turn(Arc::clone(self)))
    }

    /// Waits until fewer than [`MAX_IN_FLIGHT`] turns are taken, and takes one. Cancel safe.
    pub(crate) async fn wait(self: &Arc<Self>) -> Turn {
        loop {
            let freed = self.freed.notified();
            if let Some(turn) = self.try_take() {
                return turn;
            }
            freed.await;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if self.0.in_flight.fetch_sub(1, SeqCst) == MAX_IN_FLIGHT {
            self.0.freed.notify_waiters();
        }
    }
}

/// Partly filled batches wait while at least this many batches are in flight.
const MAX_IN_FLIGHT: usize = 4;
