//! A circuit breaker for a broker that stores messages without flushing or replicating them. Callers pass in
//! the current time.
//!
//! Each send to such a broker fails and still leaves a copy. Only a send can show that the broker has
//! recovered, so one at a time is let through as a *probe*, with a pause in between.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

use crate::{
    protocol::produce::send::SendStatus,
    runtime::{
        sync::Mutex,
        time::{Backoff, until},
    },
};

/// Whether one broker stores messages durably.
#[derive(Debug, Default)]
pub(crate) struct Durability {
    /// Lets sends skip the lock of `fault`. Relaxed: a send that reads a stale value leaves one more copy.
    is_lacking: AtomicBool,
    fault: Mutex<Option<Fault>>,
    /// Notified when a probe ends, and when the broker recovers.
    changed: Notify,
    /// Alive while a task waits for a late response.
    watcher: Mutex<Weak<()>>,
}

#[derive(Debug)]
struct Fault {
    status: SendStatus,
    /// The start of the latest attempt that was not durable. Only a later one can show a recovery.
    began: Instant,
    /// `None` while a probe is in flight.
    next_probe: Option<Instant>,
    pauses: Backoff,
}

impl Fault {
    fn is_probe_due(&self, now: Instant) -> bool {
        self.next_probe.is_some_and(|at| at <= now)
    }
}

impl Durability {
    /// Whether only probes may be sent.
    #[inline]
    pub(crate) fn is_lacking(&self) -> bool {
        self.is_lacking.load(Relaxed)
    }

    /// The status because of which a send has to wait at `now`. `None` if it may go, perhaps as a probe.
    pub(crate) fn obstacle(&self, now: Instant) -> Option<SendStatus> {
        self.fault.lock().as_ref().filter(|fault| !fault.is_probe_due(now)).map(|fault| fault.status)
    }

    /// Whether the latest attempt was not durable, and no probe is in flight or due at `now`.
    pub(crate) fn is_between_probes(&self, now: Instant) -> bool {
        self.fault.lock().as_ref().is_some_and(|fault| fault.next_probe.is_some_and(|at| now < at))
    }

    /// Records the `status` of an attempt that started at `began`.
    #[cold]
    pub(crate) fn record(&self, status: SendStatus, began: Instant, now: Instant) {
        let mut fault = self.fault.lock();
        match &mut *fault {
            _ if status == SendStatus::Stored => drop(fault.take_if(|known| known.began < began)),
            Some(known) => (known.status, known.began) = (status, known.began.max(began)),
            None => {
                let mut pauses = Backoff::new(MIN_PAUSE, MAX_PAUSE);
                *fault = Some(Fault { status, began, next_probe: Some(now + pauses.next()), pauses });
            }
        }
        let is_lacking = fault.is_some();
        self.is_lacking.store(is_lacking, Relaxed);
        drop(fault);
        if !is_lacking {
            self.changed.notify_waiters();
        }
    }

    /// Returns whether a probe is due. If so, the caller sends it, and then calls
    /// [`end_probe`](Self::end_probe).
    #[cold]
    pub(crate) fn begin_probe(&self, now: Instant) -> bool {
        self.fault.lock().as_mut().is_some_and(|fault| fault.next_probe.take_if(|at| *at <= now).is_some())
    }

    #[cold]
    pub(crate) fn end_probe(&self, now: Instant) {
        if let Some(fault) = &mut *self.fault.lock() {
            fault.next_probe = Some(now + fault.pauses.next());
        }
        self.changed.notify_waiters();
    }

    /// Waits until the [`obstacle`](Self::obstacle) may be gone, and at most for [`MAX_PAUSE`]. Cancel safe.
    pub(crate) async fn changed(&self, now: Instant) {
        let changed = self.changed.notified();
        let next_probe = self.fault.lock().as_ref().map(|fault| fault.next_probe);
        if let Some(next_probe) = next_probe {
            until(next_probe.or(Some(now + MAX_PAUSE)), changed).await;
        }
    }

    /// Returns a token for the one task that may wait for a late response, unless another task holds it.
    pub(crate) fn watch(&self) -> Option<Arc<()>> {
        let mut watcher = self.watcher.lock();
        let token = (watcher.strong_count() == 0).then(Arc::default)?;
        *watcher = Arc::downgrade(&token);
        Some(token)
    }
}

/// The pause before the first probe. It is short, because a single slow flush says little.
const MIN_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause between probes. It is well below the default timeout, so that waiting sends see a
/// recovery.
const MAX_PAUSE: Duration = Duration::from_secs(1);
