//! Locks on queues, for consumers that keep the order of messages: only one client of a group reads a queue
//! at a time.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use crate::{
    protocol::json::QueueName,
    runtime::sync::{Mutex, MutexGuard},
};

/// The locked queues of all groups at all brokers.
#[derive(Debug, Default)]
pub(crate) struct QueueLocks(Mutex<LockTable>);

type LockTable = BTreeMap<LockKey, QueueLock>;

/// The index of a broker, a group and a queue.
type LockKey = (usize, String, QueueName);

#[derive(Debug)]
struct QueueLock {
    client_id: String,
    expires: Instant,
}

/// A client of a consumer group at one broker.
#[derive(Debug)]
pub(crate) struct LockOwner {
    /// The index of the broker.
    pub(crate) broker: usize,
    pub(crate) group: String,
    pub(crate) client_id: String,
}

impl QueueLocks {
    /// Locks `queues` for `owner`, or renews its locks. Returns the queues that `owner` has now: all but
    /// those that another client of the group has locked.
    pub(crate) fn lock(&self, owner: &LockOwner, mut queues: Vec<QueueName>, now: Instant) -> Vec<QueueName> {
        let mut table = self.table();
        if table.len() + queues.len() > MAX_LOCKS {
            table.retain(|_, lock| lock.expires > now);
        }
        queues.retain(|queue| {
            let key = owner.key(queue.clone());
            let free = match table.get(&key) {
                Some(lock) => lock.client_id == owner.client_id || lock.expires <= now,
                None => table.len() < MAX_LOCKS,
            };
            if free {
                table.insert(key, QueueLock { client_id: owner.client_id.clone(), expires: now + LIFETIME });
            }
            free
        });
        queues
    }

    /// Releases the locks of `owner` on `queues`.
    pub(crate) fn unlock(&self, owner: &LockOwner, queues: Vec<QueueName>) {
        let mut table = self.table();
        for queue in queues {
            let key = owner.key(queue);
            if table.get(&key).is_some_and(|lock| lock.client_id == owner.client_id) {
                table.remove(&key);
            }
        }
    }

    /// Forgets all locks at `broker`, as a real one does when it stops.
    pub(crate) fn clear(&self, broker: usize) {
        self.table().retain(|(at, ..), _| *at != broker);
    }

    fn table(&self) -> MutexGuard<'_, LockTable> {
        // Ignoring poison is safe: every update is a single map operation.
        self.0.lock()
    }
}

impl LockOwner {
    fn key(&self, queue: QueueName) -> LockKey {
        (self.broker, self.group.clone(), queue)
    }
}

/// How long a lock lasts without renewal (`RebalanceLockManager.REBALANCE_LOCK_MAX_LIVE_TIME`).
const LIFETIME: Duration = Duration::from_secs(60);
/// Bounds the memory that clients can consume with arbitrary queue names.
const MAX_LOCKS: usize = 100_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_stays_locked_for_one_client_until_it_is_unlocked_or_a_minute_has_passed() {
        let locks = QueueLocks::default();
        let start = Instant::now();
        let owner =
            |broker, client_id: &str| LockOwner { broker, group: "g".into(), client_id: client_id.into() };
        let queue = |queue_id| QueueName { broker_name: "b".into(), queue_id, topic: "t".into() };
        assert_eq!(locks.lock(&owner(0, "a"), vec![queue(1)], start), [queue(1)]);
        assert_eq!(locks.lock(&owner(0, "b"), vec![queue(1), queue(2)], start), [queue(2)]);
        assert_eq!(locks.lock(&owner(1, "b"), vec![queue(1)], start), [queue(1)], "another broker");
        locks.unlock(&owner(0, "b"), vec![queue(1)]);
        assert_eq!(locks.lock(&owner(0, "b"), vec![queue(1)], start), [], "only the owner can unlock");
        assert_eq!(locks.lock(&owner(0, "b"), vec![queue(1)], start + LIFETIME), [queue(1)]);
        locks.unlock(&owner(0, "b"), vec![queue(1)]);
        assert_eq!(locks.lock(&owner(0, "a"), vec![queue(1)], start + LIFETIME), [queue(1)]);
    }
}
