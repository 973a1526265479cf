//! Shares evidence of a topic's age among its queues at one broker, for the checks in `fetch::loss`.
//!
//! A broker deletes all queues of a topic together, so one search per round proves for all of them that the
//! topic was not recreated.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    sync::{Mutex as AsyncMutex, OwnedMutexGuard},
    time::{Instant, timeout},
};

use crate::runtime::sync::Mutex;

/// The last evidence for each broker of one topic.
#[derive(Debug, Default)]
pub(super) struct TopicAges(Mutex<BTreeMap<Arc<str>, SharedAge>>);

/// Locked during a search, so that the other queues wait for its result.
type SharedAge = Arc<AsyncMutex<Option<TopicAge>>>;

/// Evidence that, at `asked_at`, the topic had existed at least since `since`, by the broker's clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct TopicAge {
    pub(super) since: SystemTime,
    pub(super) asked_at: Instant,
}

impl TopicAges {
    /// Locks the evidence for `broker`, waiting for any search by another queue. Returns `None` after
    /// `limit`, so that searches without a response do not block the queues one after another.
    pub(super) async fn lock(
        &self,
        broker: &Arc<str>,
        limit: Duration,
    ) -> Option<OwnedMutexGuard<Option<TopicAge>>> {
        let age = Arc::clone(self.0.lock().entry(Arc::clone(broker)).or_default());
        timeout(limit, age.lock_owned()).await.ok()
    }
}

impl TopicAge {
    /// Whether the topic existed continuously from a message's store time to a response's arrival.
    pub(super) fn covers(self, stored_at: SystemTime, received_at: Instant) -> bool {
        self.since <= stored_at && received_at < self.asked_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evidence_covers_neither_an_older_message_nor_a_later_response() {
        let since = SystemTime::UNIX_EPOCH + Duration::from_secs(9);
        let asked_at = Instant::now();
        let second = Duration::from_secs(1);
        let age = TopicAge { since, asked_at: asked_at + second };
        assert!(age.covers(since, asked_at));
        assert!(!age.covers(since - second, asked_at));
        assert!(!age.covers(since, asked_at + second));
    }
}
