//! The permits of a producer for sends in flight.

use rocketmq_transport::Limit;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The permits that are left.
pub(crate) struct SendPermits {
    sends: Semaphore,
    bytes: Semaphore,
    /// The bytes of all permits.
    max_bytes: u32,
}

/// The permit of a send. Its drop admits the next one.
pub(crate) struct SendPermit<'p> {
    send: SemaphorePermit<'p>,
    bytes: SemaphorePermit<'p>,
}

impl SendPermits {
    pub(crate) fn new(limit: Limit) -> Self {
        let sends = usize::try_from(limit.requests).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        // A send can take this many at most.
        let max_bytes = u32::try_from(limit.bytes.min(Semaphore::MAX_PERMITS as u64)).unwrap_or(u32::MAX);
        Self { sends: Semaphore::new(sends), bytes: Semaphore::new(max_bytes as usize), max_bytes }
    }

    /// Waits in turn for a permit for a body of `bytes` bytes.
    pub(crate) async fn take(&self, bytes: usize) -> SendPermit<'_> {
        let bytes = self.charge(bytes);
        // Nobody holds bytes and waits, so they are returned.
        let send = self.sends.acquire().await.expect(NEVER_CLOSED);
        SendPermit { send, bytes: self.bytes.acquire_many(bytes).await.expect(NEVER_CLOSED) }
    }

    /// The same if nobody has to wait.
    pub(crate) fn try_take(&self, bytes: usize) -> Option<SendPermit<'_>> {
        let send = self.sends.try_acquire().ok()?;
        Some(SendPermit { send, bytes: self.bytes.try_acquire_many(self.charge(bytes)).ok()? })
    }

    /// Returns the [forgotten](SendPermit::forget) permits for bodies of these sizes.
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
