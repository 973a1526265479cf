//! What one queue finds out about the age of its topic, for the other queues at its broker.
//!
//! A broker deletes all queues of a topic together. So one search in a round shows for all of them that the topic was not created again.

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

/// The topic that the broker had at `asked_at` has existed since `since`, by the broker's clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct TopicAge {
    pub(super) since: SystemTime,
    pub(super) asked_at: Instant,
}

impl TopicAges {
    /// Waits for the search of another queue at `broker`. `None` after `limit`: a search that is never answered must not hold up all queues in turn.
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
    /// Whether this topic has had all messages from the one that was `stored_at` that time to a response that was `received_at` that instant.
    pub(super) fn covers(self, stored_at: SystemTime, received_at: Instant) -> bool {
        self.since <= stored_at && received_at < self.asked_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evidence_covers_neither_an_older_message_nor_a_later_response() {
        let (since, asked_at, second) =
            (SystemTime::UNIX_EPOCH + Duration::from_secs(9), Instant::now(), Duration::from_secs(1));
        let age = TopicAge { since, asked_at: asked_at + second };
        assert!(age.covers(since, asked_at));
        assert!(!age.covers(since - second, asked_at));
        assert!(!age.covers(since, asked_at + second));
    }
}
