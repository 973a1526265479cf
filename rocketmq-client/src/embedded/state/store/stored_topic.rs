//! One topic at all brokers: its settings, its queues and its messages.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use tokio::sync::Notify;

use super::retained_message::{MessageContent, MessagePosition, RetainedMessage};
use crate::embedded::{
    refusal::RequestRefusal,
    state::topic::{QueueKey, TopicConfig},
};

#[derive(Debug, Default)]
pub(super) struct StoredTopic {
    /// By the index of the broker. A topic exists only at the brokers that have created it.
    pub(super) configs: BTreeMap<usize, TopicConfig>,
    /// In the order of arrival, over all queues.
    pub(super) messages: Vec<RetainedMessage>,
    /// By the index of the broker and the number of the queue.
    queues: HashMap<(usize, u32), ConsumeQueue>,
    /// Notified of each message that arrives in any queue. Created by the first wait for one.
    arrivals: Option<Arc<Notify>>,
    /// The queue of the last message that left the choice to the broker.
    last_chosen: u32,
}

/// The index of one queue into the messages of its topic.
#[derive(Debug, Default)]
struct ConsumeQueue {
    /// The index of each message of the queue, by queue offset.
    indexes: Vec<usize>,
    /// Notified of each message that arrives. Created by the first wait for one.
    arrivals: Option<Arc<Notify>>,
}

impl StoredTopic {
    /// The queue for a message that requests queue `requested`. A negative number leaves the choice to the
    /// broker, which takes the writable queues in turn.
    pub(super) fn choose_queue(
        &mut self,
        requested: i32,
        config: TopicConfig,
    ) -> Result<u32, RequestRefusal> {
        let queues = config.queues();
        if requested >= queues {
            return Err(RequestRefusal::invalid_parameter(format!(
                "request queueId[{requested}] is illegal, the topic has {queues} queues"
            )));
        }
        Ok(u32::try_from(requested).unwrap_or_else(|_| {
            self.last_chosen = (self.last_chosen + 1) % config.write_queues.unsigned_abs();
            self.last_chosen
        }))
    }

    /// Appends a message to a queue. The caller notifies those who wait for it, outside the lock of the
    /// store.
    pub(super) fn append(
        &mut self,
        broker: usize,
        queue_id: u32,
        log_offset: i64,
        content: MessageContent,
    ) -> (MessagePosition, [Option<Arc<Notify>>; 2]) {
        let queue = self.queues.entry((broker, queue_id)).or_default();
        let queue_offset = queue.indexes.len() as i64;
        let position = MessagePosition { broker, queue_id, queue_offset, log_offset };
        queue.indexes.push(self.messages.len());
        self.messages.push(RetainedMessage { position, content: Arc::new(content) });
        (position, [queue.arrivals.clone(), self.arrivals.clone()])
    }

    /// Removes the settings and the queues at `broker`. Returns their messages.
    pub(super) fn remove(&mut self, broker: usize) -> Vec<RetainedMessage> {
        self.configs.remove(&broker);
        self.queues.retain(|(at, _), _| *at != broker);
        let removed = self.messages.extract_if(.., |message| message.position.broker == broker).collect();
        self.queues.values_mut().for_each(|queue| queue.indexes.clear());
        for (index, RetainedMessage { position, .. }) in self.messages.iter().enumerate() {
            self.queues.entry((position.broker, position.queue_id)).or_default().indexes.push(index);
        }
        removed
    }

    /// What the held requests of all queues wait for.
    pub(super) fn all_arrivals(&self) -> Vec<Arc<Notify>> {
        self.queues.values().flat_map(|queue| &queue.arrivals).chain(&self.arrivals).cloned().collect()
    }

    /// The indexes of the messages of a queue, by queue offset.
    pub(super) fn indexes(&self, queue: QueueKey<'_>) -> &[usize] {
        let queue = map_key(queue).and_then(|key| self.queues.get(&key));
        queue.map_or(&[], |queue| &queue.indexes)
    }

    /// Notified of each message that arrives in a queue of this topic. A negative number stands for all
    /// queues at all brokers.
    pub(super) fn arrivals(&mut self, queue: QueueKey<'_>) -> Arc<Notify> {
        let arrivals = match map_key(queue) {
            Some(key) => &mut self.queues.entry(key).or_default().arrivals,
            None => &mut self.arrivals,
        };
        Arc::clone(arrivals.get_or_insert_default())
    }
}

/// None for a negative number, which no queue has.
fn map_key(queue: QueueKey<'_>) -> Option<(usize, u32)> {
    u32::try_from(queue.queue_id).ok().map(|queue_id| (queue.broker, queue_id))
}
