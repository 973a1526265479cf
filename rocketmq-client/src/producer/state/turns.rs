//! Counts the batches of a topic that are in flight, so that a batch which is not full waits for more messages while the link is busy.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use tokio::sync::Notify;

/// The batches without keys of one topic.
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
    /// The turn of a batch that is full, or may wait no longer. It counts like any other, and so can exceed the limit.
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

/// The number of batches in flight from which on those that are not full wait.
const MAX_IN_FLIGHT: usize = 4;
