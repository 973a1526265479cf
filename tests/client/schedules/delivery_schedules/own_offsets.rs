//! An application's own offset table, and the hooks through which its group members use it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use fastrand::Rng;
use rocketmq_client::{GroupConsumerBuilder, MessageQueue, QueuePosition, ReleasedQueue};
use tokio::time::{Instant, sleep, sleep_until};

use crate::support::network::{MS, lock};

pub(super) struct OwnOffsets {
    next: Mutex<BTreeMap<MessageQueue, i64>>,
    /// Every hook call fails or hangs until this instant.
    is_down_until: Mutex<Option<Instant>>,
    rng: Mutex<Rng>,
}

impl OwnOffsets {
    pub(super) fn new(rng: Rng) -> Arc<Self> {
        Arc::new(Self { next: Mutex::default(), is_down_until: Mutex::default(), rng: Mutex::new(rng) })
    }

    pub(super) fn next(&self, queue: &MessageQueue) -> i64 {
        lock(&self.next).get(queue).copied().unwrap_or(0)
    }

    /// Stores a queue's next offset, unless the stored offset is higher.
    pub(super) fn store(&self, queue: &MessageQueue, next: i64) {
        let next = next.max(self.next(queue));
        lock(&self.next).insert(queue.clone(), next);
    }

    pub(super) fn fail_hooks(&self, time: Duration) {
        *lock(&self.is_down_until) = Some(Instant::now() + time);
    }

    pub(super) fn add_hooks(self: &Arc<Self>, member: GroupConsumerBuilder) -> GroupConsumerBuilder {
        let [reader, writer] = [(); 2].map(|()| Arc::clone(self));
        member
            .choose_start(move |queue| Arc::clone(&reader).start(queue))
            .before_release(move |released| Arc::clone(&writer).release(released))
    }

    async fn start(self: Arc<Self>, queue: MessageQueue) -> Result<Option<QueuePosition>, &'static str> {
        self.connect().await?;
        Ok(Some(QueuePosition::Offset(self.next(&queue))))
    }

    async fn release(self: Arc<Self>, released: ReleasedQueue) -> Result<(), &'static str> {
        self.connect().await?;
        self.store(&released.queue, released.offset.unwrap_or(0));
        Ok(())
    }

    async fn connect(&self) -> Result<(), &'static str> {
        let is_down_until = lock(&self.is_down_until).filter(|until| Instant::now() < *until);
        let mut rng = lock(&self.rng).fork();
        match is_down_until {
            Some(_) if rng.bool() => return Err("the table is locked"),
            Some(until) => sleep_until(until).await,
            None => sleep(rng.u32(..100) * MS).await,
        }
        Ok(())
    }
}
