//! The limit of reads in flight at each broker.

use std::{
    collections::{HashMap, HashSet},
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use rocketmq_transport::Peer;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::{message::queue::MessageQueue, runtime::sync::Mutex};

/// Limits the reads in flight at each broker. Cheap to clone.
///
/// The consumers of each group have limits of their own, as they would in a client of their own. All other callers of a client share one limit.
///
/// At most one read of a queue is in flight. So a queue whose reads get no response uses one permit, and not all permits
/// of its broker.
#[derive(Clone, Debug)]
pub(crate) struct ReadLimits {
    max: NonZeroUsize,
    turns: Arc<AtomicUsize>,
    brokers: Arc<Mutex<ReadsByBroker>>,
}

type ReadsByBroker = HashMap<(Peer, Reader), Arc<BrokerReads>>;

/// Whose limit a read counts toward: that of the consumers of a group, or with `None` that of all other callers.
pub(crate) type Reader = Option<Arc<str>>;

/// The reads of one [`Reader`] at one broker.
#[derive(Debug)]
struct BrokerReads {
    permits: Arc<Semaphore>,
    /// The queues with a read that has a permit or waits for one.
    queues: Mutex<HashSet<MessageQueue>>,
    /// Notified when a read ends.
    ended: Notify,
}

/// The permit for one read. Its drop returns it.
#[derive(Debug)]
pub(crate) struct ReadPermit {
    _queue: ReadQueue,
    _permit: OwnedSemaphorePermit,
    /// Keeps the limit of the permit from being forgotten.
    _broker: Arc<BrokerReads>,
}

/// The exclusive right to read a queue.
#[derive(Debug)]
struct ReadQueue {
    broker: Arc<BrokerReads>,
    queue: MessageQueue,
}

impl ReadLimits {
    /// Allows `max` reads at each broker.
    pub(crate) fn new(max: NonZeroUsize) -> Self {
        Self { max, turns: Arc::default(), brokers: Arc::default() }
    }

    /// Waits for a permit to read `queue` at `peer`. Permits are granted in the order of the calls. Cancel safe.
    ///
    /// The permit is one of `reader`. The queue is reserved among the requests of `owner`, which is the same unless requests of different
    /// readers must not overlap.
    pub(crate) async fn acquire(
        &self,
        peer: &Peer,
        reader: &Reader,
        owner: &Reader,
        queue: &MessageQueue,
    ) -> ReadPermit {
        let queue = self.broker(peer, owner).lock(queue).await;
        let broker = self.broker(peer, reader);
        let permit =
            Arc::clone(&broker.permits).acquire_owned().await.expect("the semaphore is never closed");
        ReadPermit { _queue: queue, _permit: permit, _broker: broker }
    }

    /// A number that grows with each call, from which a call takes its starting point.
    pub(crate) fn next_turn(&self) -> usize {
        // Relaxed: the counter synchronises no other memory.
        self.turns.fetch_add(1, Relaxed)
    }

    /// Whether `reader` has a read of `queue` in flight at `peer`.
    pub(crate) fn is_read(&self, peer: &Peer, reader: &Reader, queue: &MessageQueue) -> bool {
        let key = (peer.clone(), reader.clone());
        self.brokers.lock().get(&key).is_some_and(|broker| broker.queues.lock().contains(queue))
    }

    fn broker(&self, peer: &Peer, reader: &Reader) -> Arc<BrokerReads> {
        let key = (peer.clone(), reader.clone());
        let mut brokers = self.brokers.lock();
        if let Some(broker) = brokers.get(&key) {
            return Arc::clone(broker);
        }
        // Brokers that have moved and groups that have ended are not kept.
        brokers.retain(|_, broker| Arc::strong_count(broker) > 1);
        let broker = Arc::new(BrokerReads {
            permits: Arc::new(Semaphore::new(self.max.get().min(Semaphore::MAX_PERMITS))),
            queues: Mutex::default(),
            ended: Notify::new(),
        });
        brokers.insert(key, Arc::clone(&broker));
        broker
    }
}

impl BrokerReads {
    /// Waits until no other read of `queue` is in flight.
    async fn lock(self: &Arc<Self>, queue: &MessageQueue) -> ReadQueue {
        loop {
            let ended = self.ended.notified();
            if self.queues.lock().insert(queue.clone()) {
                return ReadQueue { broker: Arc::clone(self), queue: queue.clone() };
            }
            ended.await;
        }
    }
}

impl Drop for ReadQueue {
    fn drop(&mut self) {
        self.broker.queues.lock().remove(&self.queue);
        self.broker.ended.notify_waiters();
    }
}
