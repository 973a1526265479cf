//! A limit on both the number and the total size of messages. It enforces `max_submitted` and
//! `max_in_flight`.

use rocketmq_transport::Limit;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The available capacity.
pub(crate) struct SendPermits {
    sends: Semaphore,
    bytes: Semaphore,
    /// The total byte capacity. A larger message is charged only this much, so that it can be sent alone.
    max_bytes: u32,
}

/// The capacity that one send holds. Dropping it releases the capacity.
pub(crate) struct SendPermit<'p> {
    send: SemaphorePermit<'p>,
    bytes: SemaphorePermit<'p>,
}

impl SendPermits {
    pub(crate) fn new(limit: Limit) -> Self {
        let sends = usize::try_from(limit.requests).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        // `acquire_many` takes a `u32`, and one send must be able to take all bytes.
        let max_bytes = u32::try_from(limit.bytes.min(Semaphore::MAX_PERMITS as u64)).unwrap_or(u32::MAX);
        Self { sends: Semaphore::new(sends), bytes: Semaphore::new(max_bytes as usize), max_bytes }
    }

    /// Waits in FIFO order for a permit for a body of `bytes` bytes.
    pub(crate) async fn take(&self, bytes: usize) -> SendPermit<'_> {
        let bytes = self.charge(bytes);
        // Acquiring in this order cannot deadlock: a caller that has its bytes waits for nothing else.
        let send = self.sends.acquire().await.expect(NEVER_CLOSED);
        SendPermit { send, bytes: self.bytes.acquire_many(bytes).await.expect(NEVER_CLOSED) }
    }

    /// Takes a permit if one is available without waiting.
    pub(crate) fn try_take(&self, bytes: usize) -> Option<SendPermit<'_>> {
        let send = self.sends.try_acquire().ok()?;
        Some(SendPermit { send, bytes: self.bytes.try_acquire_many(self.charge(bytes)).ok()? })
    }

    /// Releases the [forgotten](SendPermit::forget) permits for bodies of these sizes.
    pub(crate) fn release(&self, sizes: impl ExactSizeIterator<Item = usize>) {
        self.sends.add_permits(sizes.len());
        self.bytes.add_permits(sizes.map(|bytes| self.charge(bytes) as usize).sum());
    }

    fn charge(&self, bytes: usize) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.max_bytes)
    }
}

impl SendPermit<'_> {
    /// Keeps the permit taken until [`SendPermits::release`].
    pub(crate) fn forget(self) {
        self.send.forget();
        self.bytes.forget();
    }
}

const NEVER_CLOSED: &str = "the semaphores are never closed";
