//! The offsets that consumer groups have committed.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::embedded::{refusal::RequestRefusal, state::topic::QueueKey};

/// The committed offsets of all groups at all brokers.
#[derive(Debug, Default)]
pub(crate) struct CommittedOffsets(Mutex<OffsetTable>);

/// By group and topic, then by the number of the queue.
type OffsetTable = BTreeMap<GroupTopic, BTreeMap<i32, i64>>;

/// The index of a broker, a group and a topic.
type GroupTopic = (usize, String, String);

impl CommittedOffsets {
    pub(crate) fn get(&self, group: &str, queue: QueueKey<'_>) -> Option<i64> {
        self.lock().get(&group_topic(group, queue))?.get(&queue.queue_id).copied()
    }

    pub(crate) fn set(&self, group: &str, queue: QueueKey<'_>, offset: i64) -> Result<(), RequestRefusal> {
        let mut table = self.lock();
        let key = group_topic(group, queue);
        if table.len() >= MAX_GROUP_TOPICS && !table.contains_key(&key) {
            return Err(RequestRefusal::full(format!(
                "{MAX_GROUP_TOPICS} pairs of group and topic have offsets, which is the limit"
            )));
        }
        table.entry(key).or_default().insert(queue.queue_id, offset);
        Ok(())
    }

    /// The pairs of group and topic that have offsets at `broker`.
    pub(crate) fn group_topics(&self, broker: usize) -> Vec<(String, String)> {
        self.lock()
            .keys()
            .filter(|(at, ..)| *at == broker)
            .map(|(_, group, topic)| (group.clone(), topic.clone()))
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, OffsetTable> {
        // A poisoned lock still guards a whole table: each change is one call on a map.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn group_topic(group: &str, queue: QueueKey<'_>) -> GroupTopic {
    (queue.broker, group.to_owned(), queue.topic.to_owned())
}

/// A limit of the embedded broker: it bounds the memory that invented groups can take.
const MAX_GROUP_TOPICS: usize = 10_000;
