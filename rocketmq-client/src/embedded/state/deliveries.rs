//! Tracking POP deliveries and their invisible times.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

use super::{store::Scan, topic::QueueKey};
use crate::{
    embedded::refusal::RequestRefusal,
    protocol::consume::receipt_handle::RetryFlag,
    runtime::{
        sync::{Mutex, MutexGuard},
        system::unix_millis,
    },
};

/// The messages that consumer groups have received and not acked, and the offsets at which the groups
/// continue.
#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    table: Mutex<DeliveryTable>,
    /// Notified when a delivery is added that expires before all others.
    expiry_changed: Notify,
}

/// A queue as one consumer group reads it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupQueue {
    /// The index of the broker.
    pub(crate) broker: usize,
    pub(crate) group: String,
    /// The topic that holds the messages, which may be a retry topic.
    pub(crate) topic: String,
    pub(crate) queue_id: i32,
}

/// One delivery of one or more messages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    /// Milliseconds since the Unix epoch. No two deliveries have the same time, so that it identifies them.
    pub(crate) pop_time: i64,
    /// The messages are hidden from the other consumers of the group until then.
    pub(crate) expires: Instant,
    /// Whether its expiry does not count as an attempt.
    pub(crate) is_suspended: bool,
}

#[derive(Debug, Default)]
struct DeliveryTable {
    queues: BTreeMap<Arc<GroupQueue>, GroupPosition>,
    /// The messages that are not acked, by the time at which their delivery expires.
    expiries: BTreeSet<(Instant, Arc<GroupQueue>, i64)>,
    last_pop_time: i64,
}

/// The position of a group in one queue.
#[derive(Debug, Default)]
struct GroupPosition {
    /// `None` before the first read.
    next_offset: Option<i64>,
    /// By the offset of the message.
    unacked: BTreeMap<i64, Delivery>,
}

impl GroupQueue {
    pub(crate) fn key(&self) -> QueueKey<'_> {
        QueueKey { broker: self.broker, topic: &self.topic, queue_id: self.queue_id }
    }

    /// The topic through which this queue's messages are redelivered. For a retry topic, that is the topic
    /// itself.
    pub(crate) fn retry_topic(&self) -> String {
        match RetryFlag::of_topic(&self.topic) {
            RetryFlag::Normal => RetryFlag::RetryV1.topic_name(&self.group, &self.topic).into_owned(),
            RetryFlag::RetryV1 | RetryFlag::RetryV2 => self.topic.clone(),
        }
    }
}

impl Deliveries {
    /// Begins a delivery that hides its messages for `invisible_ms`, at most a year.
    pub(crate) fn begin(&self, invisible_ms: i64) -> Delivery {
        let mut table = self.lock();
        table.last_pop_time = unix_millis().max(table.last_pop_time + 1);
        let invisible = Duration::from_millis(u64::try_from(invisible_ms).unwrap_or(0)).min(MAX_INVISIBLE);
        Delivery { pop_time: table.last_pop_time, expires: Instant::now() + invisible, is_suspended: false }
    }

    /// Adds the messages that `read` returns to a delivery. `read` gets the offset at which the group
    /// continues, if it has read the queue before. It runs under the lock, so that no two deliveries have the
    /// same message.
    pub(crate) fn deliver(
        &self,
        queue: GroupQueue,
        delivery: Delivery,
        read: impl FnOnce(Option<i64>) -> Scan,
    ) -> Result<Scan, RequestRefusal> {
        let mut table = self.lock();
        let is_new = !table.queues.contains_key(&queue);
        if table.expiries.len() >= MAX_UNACKED || is_new && table.queues.len() >= MAX_QUEUES {
            return Err(RequestRefusal::full(format!(
                "consumer groups read {} queues and have {} messages that are not acked, which is the limit",
                table.queues.len(),
                table.expiries.len()
            )));
        }
        let queue = Arc::new(queue);
        let position = table.queues.entry(Arc::clone(&queue)).or_default();
        let scan = read(position.next_offset);
        position.next_offset = Some(scan.next_offset);
        for message in &scan.messages {
            self.add(&mut table, &queue, message.position.queue_offset, delivery);
        }
        Ok(scan)
    }

    /// Acks a message. Returns false if its delivery has expired or was already acked.
    pub(crate) fn ack(&self, queue: &GroupQueue, offset: i64, pop_time: i64) -> bool {
        self.lock().remove(queue, offset, pop_time).is_some()
    }

    /// Replaces the delivery of a message, unless it has expired or was acked.
    pub(crate) fn replace(&self, queue: &GroupQueue, offset: i64, pop_time: i64, delivery: Delivery) {
        let mut table = self.lock();
        if let Some(queue) = table.remove(queue, offset, pop_time) {
            self.add(&mut table, &queue, offset, delivery);
        }
    }

    /// The first offset of a queue that the group has not acked. `None` if the group has not read the queue.
    pub(crate) fn acked_offset(&self, queue: &GroupQueue) -> Option<i64> {
        let table = self.lock();
        let position = table.queues.get(queue)?;
        position.unacked.keys().next().copied().or(position.next_offset)
    }

    /// Forgets the positions and the deliveries in the queues that `matches` accepts.
    pub(crate) fn remove(&self, matches: impl Fn(&GroupQueue) -> bool) {
        let mut table = self.lock();
        table.queues.retain(|queue, _| !matches(queue));
        table.expiries.retain(|(_, queue, _)| !matches(queue));
    }

    /// The group and the topic of each queue that is read at `broker`.
    pub(crate) fn group_topics(&self, broker: usize) -> Vec<(String, String)> {
        self.lock()
            .queues
            .keys()
            .filter(|it| it.broker == broker)
            .map(|it| (it.group.clone(), it.topic.clone()))
            .collect()
    }

    /// Removes a message whose delivery has expired by `now`. The group will not receive it from this queue
    /// again.
    pub(crate) fn take_expired(&self, now: Instant) -> Option<(Arc<GroupQueue>, i64, Delivery)> {
        let mut table = self.lock();
        let first = table.expiries.first().filter(|(expires, ..)| *expires <= now)?.clone();
        table.expiries.remove(&first);
        let (_, queue, offset) = first;
        let delivery = table.queues.get_mut(&queue)?.unacked.remove(&offset)?;
        Some((queue, offset, delivery))
    }

    /// Adds a message again that [`take_expired`](Self::take_expired) has returned.
    pub(crate) fn postpone(&self, queue: Arc<GroupQueue>, offset: i64, delivery: Delivery) {
        self.add(&mut self.lock(), &queue, offset, Delivery { pop_time: 0, ..delivery });
    }

    /// When the next delivery expires.
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.lock().expiries.first().map(|(expires, ..)| *expires)
    }

    /// Completes when [`next_expiry`](Self::next_expiry) has become earlier. Only one task may wait for it.
    pub(crate) async fn expiry_changed(&self) {
        self.expiry_changed.notified().await;
    }

    fn add(&self, table: &mut DeliveryTable, queue: &Arc<GroupQueue>, offset: i64, delivery: Delivery) {
        if table.expiries.first().is_none_or(|(first, ..)| delivery.expires < *first) {
            self.expiry_changed.notify_one();
        }
        table.expiries.insert((delivery.expires, Arc::clone(queue), offset));
        let position = table.queues.entry(Arc::clone(queue)).or_default();
        position.unacked.insert(offset, delivery);
    }

    fn lock(&self) -> MutexGuard<'_, DeliveryTable> {
        // Ignoring poison is safe: a read that panics has changed nothing yet.
        self.table.lock()
    }
}

impl DeliveryTable {
    /// Removes a message if it was delivered at `pop_time`.
    fn remove(&mut self, queue: &GroupQueue, offset: i64, pop_time: i64) -> Option<Arc<GroupQueue>> {
        let queue = Arc::clone(self.queues.get_key_value(queue)?.0);
        let unacked = &mut self.queues.get_mut(&queue)?.unacked;
        let delivery = *unacked.get(&offset).filter(|delivery| delivery.pop_time == pop_time)?;
        unacked.remove(&offset);
        self.expiries.remove(&(delivery.expires, Arc::clone(&queue), offset));
        Some(queue)
    }
}

/// The longest time for which a message is hidden. It keeps the clock from overflowing.
const MAX_INVISIBLE: Duration = Duration::from_hours(365 * 24);
/// Limits of the embedded broker: they bound the memory that groups can take.
const MAX_UNACKED: usize = 1_000_000;
const MAX_QUEUES: usize = 100_000;

#[cfg(test)]
mod tests;
