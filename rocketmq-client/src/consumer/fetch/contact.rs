//! Tracks whether a server has responded to a topic's pulls continuously, and so cannot have restarted.
//! `fetch::loss` skips its check before a pull while this *contact* lasts.
//!
//! All of the topic's queues at one broker share the evidence. On a saturated link they take turns, so each
//! queue alone would see a gap before every pull.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use rocketmq_transport::Peer;
use tokio::time::Instant;

use crate::runtime::sync::Mutex;

/// One topic's contacts, by broker name.
#[derive(Debug, Default)]
pub(super) struct Contacts(Mutex<BTreeMap<Arc<str>, Arc<Contact>>>);

/// The latest unbroken series of responses from one broker. `None` after a failure.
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
    /// Records that `server` responded at `now` to a pull that took `round_trip`.
    pub(super) fn record(&self, server: &Peer, round_trip: Duration, now: Instant) {
        match &mut *self.0.lock() {
            Some(series) if series.server == *server && now - series.last < round_trip + MAX_GAP => {
                series.last = now
            }
            // There was a failure, a gap or a change of server, so a new series starts.
            series => *series = Some(Series { server: server.clone(), first: now, last: now }),
        }
    }

    pub(super) fn lose(&self) {
        *self.0.lock() = None;
    }

    /// Whether contact has been unbroken since `server` responded at the time `answered`.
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

/// The longest pause between pulls that does not break contact. No broker restarts this quickly.
pub(super) const MAX_GAP: Duration = Duration::from_secs(5);
