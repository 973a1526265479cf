//! How `submit` waits for its send windows, which keep it from accepting more than the brokers can store
//! within the timeout.
//!
//! The *link window* (`cluster/send_window.rs`) limits all of a producer's submitted bytes. A queue with
//! keyed messages has only one request in flight, so it may be far slower than the link. Its *queue window*
//! allows one more batch behind that request.
//!
//! Each window has a wait queue, implemented as a fair async mutex. The caller that holds the guard (its
//! *turn*) is first, and only that caller waits for capacity.

use std::pin::pin;

use futures_util::future::poll_immediate;
use tokio::sync::OwnedMutexGuard;

use crate::cluster::send_window::{WaitingLine, is_first};

/// The window that has no capacity for a message, with its wait queue.
#[derive(Debug)]
pub(crate) enum FullWindow {
    Queue(WaitingLine),
    Link(WaitingLine),
}

/// The guards of the wait queues in which a caller is first. Dropping them admits the next callers.
#[derive(Debug, Default)]
pub(crate) struct HeldTurns {
    pub(super) queue: Option<OwnedMutexGuard<()>>,
    pub(super) link: Option<OwnedMutexGuard<()>>,
}

impl HeldTurns {
    /// Waits until the caller is first in the wait queue of `window`, and returns `true`: the caller should
    /// try to join again. Returns `false` if it was first already, and so has to wait for capacity. Cancel
    /// safe.
    pub(crate) async fn advance(&mut self, window: FullWindow) -> bool {
        let (held, line) = match window {
            FullWindow::Link(line) => (&mut self.link, line),
            FullWindow::Queue(line) => {
                // Avoid a deadlock: the caller ahead in this queue may be waiting for the link's turn.
                self.link = None;
                (&mut self.queue, line)
            }
        };
        if is_first(held.as_ref(), &line) {
            return false;
        }
        // Release any guard of another queue before waiting.
        *held = None;
        *held = Some(line.lock_owned().await);
        true
    }

    /// Awaits `other`. If it is not ready immediately, gives up the turns so that other callers can proceed.
    pub(crate) async fn release_if_pending<T>(&mut self, other: impl Future<Output = T>) -> T {
        let mut other = pin!(other);
        if let Some(output) = poll_immediate(&mut other).await {
            return output;
        }
        *self = Self::default();
        other.await
    }
}
