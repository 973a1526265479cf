//! Whether a transport was closed.

use std::sync::{
    Arc,
    atomic::{
        AtomicBool,
        Ordering::{Acquire, Release},
    },
};

use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// Set once, when a transport is closed. It refuses new requests, which check it without a lock, and ends those that wait for
/// admission, a connection or a signature.
#[derive(Clone, Debug, Default)]
pub(crate) struct CloseSignal {
    is_closed: Arc<AtomicBool>,
    waits: CancellationToken,
}

impl CloseSignal {
    pub(crate) fn close(&self) {
        // Set before the waits end, so that a request that continues because of that finds it set.
        self.is_closed.store(true, Release);
        self.waits.cancel();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Acquire)
    }

    /// Waits for the close. Cancel safe.
    pub(crate) fn closed(&self) -> WaitForCancellationFuture<'_> {
        self.waits.cancelled()
    }
}
