//! Tracking ordered POP deliveries. A group has one outstanding batch per queue
//! (`QueueLevelConsumerManager`).

use std::collections::BTreeMap;

use tokio::{
    sync::{Notify, futures::Notified},
    time::Instant,
};

use crate::{
    embedded::{
        refusal::RequestRefusal,
        state::{
            deliveries::{Delivery, GroupQueue},
            store::Scan,
        },
    },
    protocol::code,
    runtime::sync::{Mutex, MutexGuard},
};

/// The last batch of each queue that a consumer group reads in order. A queue is blocked while its batch has
/// a message that is neither acked nor visible again.
#[derive(Debug, Default)]
pub(crate) struct OrderedDeliveries {
    batches: Mutex<BTreeMap<GroupQueue, Batch>>,
    changed: Notify,
}

#[derive(Debug)]
struct Batch {
    /// The id of the request. Empty for none.
    attempt_id: String,
    pop_time: i64,
    /// By the offset of the message.
    messages: BTreeMap<i64, OrderedMessage>,
}

#[derive(Clone, Copy, Debug)]
struct OrderedMessage {
    is_acked: bool,
    visible_at: Instant,
    /// How many times it was delivered before.
    earlier: i32,
}

impl OrderedDeliveries {
    /// Delivers the messages that `read` returns, with the number of earlier deliveries of each. `None` if
    /// the queue is blocked, unless it is blocked by an earlier request with the same id.
    pub(crate) fn deliver(
        &self,
        queue: &GroupQueue,
        delivery: Delivery,
        attempt_id: &str,
        read: impl FnOnce() -> Scan,
    ) -> Result<Option<(Scan, Vec<i32>)>, RequestRefusal> {
        let mut batches = self.lock();
        let last = batches.get(queue);
        let is_repeated = last.is_some_and(|batch| !attempt_id.is_empty() && batch.attempt_id == attempt_id);
        if !is_repeated && last.is_some_and(|batch| batch.free_at().is_some_and(|at| at > Instant::now())) {
            return Ok(None);
        }
        if last.is_none() && batches.len() >= MAX_QUEUES {
            let remark = format!("consumer groups read {MAX_QUEUES} queues in order, which is the limit");
            return Err(RequestRefusal::full(remark));
        }
        let scan = read();
        let earlier = |offset| match last.and_then(|batch| batch.messages.get(&offset)) {
            Some(message) if is_repeated => message.earlier,
            Some(message) => message.earlier.saturating_add(1),
            None => 0,
        };
        let offsets = scan.messages.iter().map(|message| message.position.queue_offset);
        let counts: Vec<_> = offsets.clone().map(earlier).collect();
        if !counts.is_empty() {
            let message = |earlier| OrderedMessage { is_acked: false, visible_at: delivery.expires, earlier };
            let messages = offsets.zip(counts.iter().copied().map(message)).collect();
            let batch = Batch { attempt_id: attempt_id.to_owned(), pop_time: delivery.pop_time, messages };
            batches.insert(queue.clone(), batch);
        }
        Ok(Some((scan, counts)))
    }

    /// Acks a message, and calls `commit` with the offset at which the group continues. Does nothing if the
    /// message belongs to another delivery by now.
    pub(crate) fn ack(
        &self,
        queue: &GroupQueue,
        offset: i64,
        pop_time: i64,
        commit: impl FnOnce(i64) -> Result<(), RequestRefusal>,
    ) -> Result<(), RequestRefusal> {
        let mut batches = self.lock();
        let Some(batch) = batches.get_mut(queue) else { return commit(offset.saturating_add(1)) };
        if batch.pop_time != pop_time {
            return Ok(());
        }
        let Some(message) = batch.messages.get_mut(&offset) else {
            let remark = format!("offset is illegal, the last delivery has no message at {offset}");
            return Err(RequestRefusal::new(code::MESSAGE_ILLEGAL, remark));
        };
        message.is_acked = true;
        let unacked = batch.messages.iter().find(|(_, message)| !message.is_acked);
        let last = batch.messages.last_key_value().map_or(offset, |(last, _)| *last);
        // Under the lock, so that the last of several acks commits last.
        commit(unacked.map_or(last.saturating_add(1), |(first, _)| *first))?;
        drop(batches);
        self.changed.notify_waiters();
        Ok(())
    }

    /// Makes a message visible at another time, unless it belongs to another delivery by now.
    pub(crate) fn change(&self, queue: &GroupQueue, offset: i64, pop_time: i64, visible_at: Instant) {
        let mut batches = self.lock();
        let batch = batches.get_mut(queue).filter(|batch| batch.pop_time == pop_time);
        if let Some(message) = batch.and_then(|batch| batch.messages.get_mut(&offset)) {
            message.visible_at = visible_at;
        }
        drop(batches);
        self.changed.notify_waiters();
    }

    /// Frees the queues that `matches` accepts. Acks of their batches have no effect any more.
    pub(crate) fn remove(&self, matches: impl Fn(&GroupQueue) -> bool) {
        for (_, batch) in self.lock().iter_mut().filter(|(queue, _)| matches(queue)) {
            *batch = Batch { attempt_id: String::new(), pop_time: 0, messages: BTreeMap::new() };
        }
    }

    /// Completes after the next ack or invisible-time change.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// When the first of the blocked `queues` is free.
    pub(crate) fn next_free(&self, queues: &[GroupQueue]) -> Option<Instant> {
        let batches = self.lock();
        let now = Instant::now();
        let free_at = queues.iter().filter_map(|queue| batches.get(queue)?.free_at());
        free_at.filter(|at| *at > now).min()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupQueue, Batch>> {
        // Ignoring poison is safe: a read that panics has changed nothing yet.
        self.batches.lock()
    }
}

impl Batch {
    /// When all messages that are not acked are visible. `None` if all are acked.
    fn free_at(&self) -> Option<Instant> {
        self.messages.values().filter(|message| !message.is_acked).map(|message| message.visible_at).max()
    }
}

/// The queue in which brokers record ordered deliveries (`KeyBuilder.POP_ORDER_REVIVE_QUEUE`).
pub(crate) const REVIVE_QUEUE: i32 = 999;
/// A limit of the embedded broker: it bounds the memory that groups can take.
const MAX_QUEUES: usize = 100_000;
