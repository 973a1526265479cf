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
    _send: SemaphorePermit<'p>,
    _bytes: SemaphorePermit<'p>,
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
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.max_bytes);
        // Nobody holds bytes and waits, so they are returned.
        let send = self.sends.acquire().await.expect(NEVER_CLOSED);
        SendPermit { _send: send, _bytes: self.bytes.acquire_many(bytes).await.expect(NEVER_CLOSED) }
    }
}

const NEVER_CLOSED: &str = "the semaphores are never closed";
