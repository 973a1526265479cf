//! The offsets that consumer groups have committed.

use std::{collections::BTreeMap, mem};

use crate::{
    embedded::{refusal::RequestRefusal, state::topic::QueueKey},
    runtime::sync::{Mutex, MutexGuard},
};

/// The committed offsets of all groups at all brokers.
#[derive(Debug, Default)]
pub(crate) struct CommittedOffsets(Mutex<OffsetTable>);

/// By group and topic, then by the number of the queue.
type OffsetTable = BTreeMap<GroupTopic, BTreeMap<i32, Committed>>;

#[derive(Clone, Copy, Debug, Default)]
struct Committed {
    offset: i64,
    /// Whether the offset comes from a reset that no pull or POP has reported yet.
    is_reset: bool,
}

/// The index of a broker, a group and a topic.
type GroupTopic = (usize, String, String);

impl CommittedOffsets {
    pub(crate) fn get(&self, group: &str, queue: QueueKey<'_>) -> Option<i64> {
        Some(self.lock().get(&group_topic(group, queue))?.get(&queue.queue_id)?.offset)
    }

    /// Sets the offset on the broker's own behalf, to track POP progress.
    pub(crate) fn set(&self, group: &str, queue: QueueKey<'_>, offset: i64) -> Result<(), RequestRefusal> {
        self.commit(group, queue, offset).map(drop)
    }

    /// Commits an offset. If a reset is pending, ignores the commit and returns false.
    pub(crate) fn commit(
        &self,
        group: &str,
        queue: QueueKey<'_>,
        offset: i64,
    ) -> Result<bool, RequestRefusal> {
        self.change(group, queue, |committed| {
            if !committed.is_reset {
                committed.offset = offset;
            }
            !committed.is_reset
        })
    }

    pub(crate) fn reset(&self, group: &str, queue: QueueKey<'_>, offset: i64) -> Result<(), RequestRefusal> {
        self.change(group, queue, |committed| *committed = Committed { offset, is_reset: true })
    }

    /// Ends a pending reset, and returns its offset.
    pub(crate) fn take_reset(&self, group: &str, queue: QueueKey<'_>) -> Option<i64> {
        let mut table = self.lock();
        let committed = table.get_mut(&group_topic(group, queue))?.get_mut(&queue.queue_id)?;
        mem::take(&mut committed.is_reset).then_some(committed.offset)
    }

    fn change<T>(
        &self,
        group: &str,
        queue: QueueKey<'_>,
        change: impl FnOnce(&mut Committed) -> T,
    ) -> Result<T, RequestRefusal> {
        let mut table = self.lock();
        let key = group_topic(group, queue);
        if table.len() >= MAX_GROUP_TOPICS && !table.contains_key(&key) {
            return Err(RequestRefusal::full(format!(
                "{MAX_GROUP_TOPICS} pairs of group and topic have offsets, which is the limit"
            )));
        }
        Ok(change(table.entry(key).or_default().entry(queue.queue_id).or_default()))
    }

    /// Removes the offsets at `broker` of each group and topic that `matches` accepts.
    pub(crate) fn remove(&self, broker: usize, matches: impl Fn(&str, &str) -> bool) {
        self.lock().retain(|(at, group, topic), _| !(*at == broker && matches(group, topic)));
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
        // Ignoring poison is safe: every update is a single map operation.
        self.0.lock()
    }
}

fn group_topic(group: &str, queue: QueueKey<'_>) -> GroupTopic {
    (queue.broker, group.to_owned(), queue.topic.to_owned())
}

/// Bounds the memory that clients can consume with arbitrary group names.
const MAX_GROUP_TOPICS: usize = 10_000;
