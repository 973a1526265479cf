//! State shared between a channel's connections and its maintenance task (the keeper), including the signal
//! that wakes the keeper.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

use crate::{
    core::sync::Mutex,
    io::peer::Peer,
    observe::{Metrics, UnsolicitedLog},
};

/// Shared by the keeper of a channel and all its connections.
#[derive(Debug)]
pub(crate) struct KeeperSignal {
    /// The peer, for log lines. The connection's span also records it, but that span is disabled unless
    /// `info` is enabled.
    pub(crate) peer: Peer,
    notify: Notify,
    /// Whether the number of draining connections with waiting callers has reached its limit. The flag
    /// synchronises no other memory, hence `Relaxed`.
    is_crowded: AtomicBool,
    /// When the last late response arrived on any of the connections, and how late it was.
    last_late: Mutex<Option<(Instant, Duration)>>,
    pub(crate) unsolicited: UnsolicitedLog,
    pub(crate) metrics: Metrics,
}

impl KeeperSignal {
    pub(crate) fn new(peer: Peer, metrics: Metrics) -> Self {
        let notify = Notify::new();
        let is_crowded = AtomicBool::new(false);
        Self {
            notify,
            is_crowded,
            last_late: Mutex::new(None),
            unsolicited: UnsolicitedLog::new(peer.clone()),
            peer,
            metrics,
        }
    }

    /// Wakes the keeper to check its connections.
    pub(crate) fn notify(&self) {
        // A replaced keeper in a stalled runtime may still be waiting. Wake all current waiters, and store a
        // permit for the next one.
        self.notify.notify_waiters();
        self.notify.notify_one();
    }

    /// Waits for a notification; one sent before the call also counts. Cancel safe.
    pub(crate) async fn notified(&self) {
        self.notify.notified().await;
    }

    /// Records a response that has arrived at `now`, late `by` that time.
    pub(super) fn record_late(&self, by: Duration, now: Instant) {
        self.metrics.late(by);
        *self.last_late.lock() = Some((now, by));
    }

    /// How late the last late response was, if it has arrived after `since`.
    pub(crate) fn late_since(&self, since: Instant) -> Option<Duration> {
        let (arrived, by) = (*self.last_late.lock())?;
        (arrived > since).then_some(by)
    }

    pub(crate) fn set_crowded(&self, is_crowded: bool) {
        self.is_crowded.store(is_crowded, Relaxed);
    }

    pub(crate) fn is_crowded(&self) -> bool {
        self.is_crowded.load(Relaxed)
    }
}
