//! Whether a server has answered the pulls of a topic without a gap, and so cannot have restarted.
//!
//! The queues at one broker share that evidence. On a full link they take turns, and each by itself would see a gap before every pull.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use rocketmq_transport::Peer;
use tokio::time::Instant;

use crate::runtime::sync::Mutex;

/// The contact of one topic with each of its servers.
#[derive(Debug, Default)]
pub(super) struct Contacts(Mutex<BTreeMap<Arc<str>, Arc<Contact>>>);

/// The latest series of responses from one broker. `None` after a failure.
#[derive(Debug, Default)]
pub(super) struct Contact(Mutex<Option<Series>>);

#[derive(Debug)]
struct Series {
    server: Peer,
    first: Instant,
    last: Instant,
}

impl Contacts {
    pub(super) fn with(&self, broker: &Arc<str>) -> Arc<Contact> {
        Arc::clone(self.0.lock().entry(Arc::clone(broker)).or_default())
    }
}

impl Contact {
    /// Records that `server` has answered a pull at `now`, after `round_trip`.
    pub(super) fn record(&self, server: &Peer, round_trip: Duration, now: Instant) {
        match &mut *self.0.lock() {
            Some(series) if series.server == *server && now - series.last < round_trip + MAX_GAP => {
                series.last = now
            }
            series => *series = Some(Series { server: server.clone(), first: now, last: now }),
        }
    }

    pub(super) fn lose(&self) {
        *self.0.lock() = None;
    }

    /// Whether there has been no gap since `server` has answered at that time.
    pub(super) fn lasts_since(&self, server: &Peer, answered: Instant) -> bool {
        if answered.elapsed() < MAX_GAP {
            return true;
        }
        // The caller's own response is too old, but responses to other queues may cover the time since.
        match &*self.0.lock() {
            Some(series) if series.server == *server => {
                series.first <= answered && series.last.elapsed() < MAX_GAP
            }
            Some(_) | None => false,
        }
    }
}

/// The longest time without a pull that is no gap. No broker restarts that quickly.
pub(super) const MAX_GAP: Duration = Duration::from_secs(5);
