//! Counts a topic's batches in flight, so that a partly filled batch collects more messages while the link is
//! busy.
//!
//! The sender of a batch holds a [`BatchPermit`] during the send. Dropping it wakes the waiting batch tasks.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, Semaphore, SemaphorePermit},
    time::sleep,
};

/// A soft limit on one topic's in-flight batches without sharding keys.
#[derive(Debug)]
pub(crate) struct BatchesInFlight {
    count: AtomicUsize,
    /// Notified when the number falls below [`MAX_IN_FLIGHT`].
    freed: Notify,
    /// Limits the requests into which the topic's first batches fall apart.
    unbatched: Semaphore,
}

impl Default for BatchesInFlight {
    fn default() -> Self {
        Self { count: 0.into(), freed: Notify::new(), unbatched: Semaphore::new(MAX_UNBATCHED.into()) }
    }
}

/// Counts a batch as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct BatchPermit(Arc<BatchesInFlight>);

impl BatchesInFlight {
    /// Takes a permit even beyond the limit, for a batch that is full or may wait no longer.
    pub(crate) fn take(self: &Arc<Self>) -> BatchPermit {
        self.count.fetch_add(1, SeqCst);
        BatchPermit(Arc::clone(self))
    }

    /// Takes a permit if fewer than [`MAX_IN_FLIGHT`] are taken.
    pub(crate) fn try_take(self: &Arc<Self>) -> Option<BatchPermit> {
        let add = |count| (count < MAX_IN_FLIGHT).then_some(count + 1);
        self.count.try_update(SeqCst, SeqCst, add).ok().map(|_| BatchPermit(Arc::clone(self)))
    }

    /// Waits until fewer than [`MAX_IN_FLIGHT`] permits are taken, and takes one. Cancel safe.
    pub(crate) async fn wait(self: &Arc<Self>) -> BatchPermit {
        loop {
            let freed = self.freed.notified();
            if let Some(permit) = self.try_take() {
                return permit;
            }
            freed.await;
        }
    }

    /// Waits until a batch with this `timeout` may fall apart into this many `requests`. Cancel safe.
    pub(crate) async fn unbatch(&self, requests: usize, timeout: Duration) -> Option<SemaphorePermit<'_>> {
        let in_flight = usize::from(MAX_UNBATCHED) - self.unbatched.available_permits();
        if in_flight > 0 && in_flight + requests > UNBATCHED_AT_ONCE {
            // A broker with little capacity responds to its first request soon, and the batch can then stay
            // whole. A longer wait would leave too little time at a broker that is slow to respond.
            sleep(timeout / 10).await;
        }
        let requests = u16::try_from(requests).unwrap_or(u16::MAX).min(MAX_UNBATCHED);
        self.unbatched.acquire_many(requests.into()).await.ok()
    }
}

impl Drop for BatchPermit {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, SeqCst) == MAX_IN_FLIGHT {
            self.0.freed.notify_waiters();
        }
    }
}

/// Partly filled batches wait while at least this many batches are in flight.
const MAX_IN_FLIGHT: usize = 4;
/// One default batch. Later batches queue behind these requests, so even a weak broker must finish them soon.
const UNBATCHED_AT_ONCE: usize = 256;
/// Far below the 10,000 sends that a broker queues, and the transport's default limits.
const MAX_UNBATCHED: u16 = 1_024;
