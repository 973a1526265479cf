//! Whether a transport was closed.

use std::sync::{
    Arc,
    atomic::{
        AtomicBool,
        Ordering::{Acquire, Release},
    },
};

use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// Set once, when the transport is closed. New requests check it without locking and are refused. Requests
/// that are waiting for admission, a connection or a signature fail.
#[derive(Clone, Debug, Default)]
pub(crate) struct CloseSignal {
    is_closed: Arc<AtomicBool>,
    waits: CancellationToken,
}

impl CloseSignal {
    pub(crate) fn close(&self) {
        // Set the flag before waking the waiters, so that they see it.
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
