//! Reads the offsets of a topic's queues at one broker, for the calls of `Admin`.
//!
//! A broker can return a *list* of the offsets of all of a topic's queues in one response: either the range
//! that each queue stores, or what a group has committed there. A list can omit queues, so each of those is
//! then read with a request of its own.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use super::{delete_topic::QueueRange, error::AdminError, outcome::BrokerCaller};
use crate::{
    cluster::requests::topic_offsets::MAX_SINGLE_READS,
    message::queue::MessageQueue,
    protocol::{admin::topic_stats::GetTopicStats, offsets::committed_offset::Uncommitted},
};

/// The names of topics and groups that these methods take include the namespace.
impl BrokerCaller {
    /// Returns the value of each of `keys`, in their order: from `listed` if it is there, and otherwise from
    /// a call of `read`.
    pub(super) async fn listed_or_read<K: Ord, T: Clone, F: Future<Output = Result<T, AdminError>>>(
        &self,
        keys: Vec<K>,
        listed: &BTreeMap<K, T>,
        read: impl Fn(K) -> F,
    ) -> Result<Vec<T>, AdminError> {
        let mut values = Vec::from_iter(keys.iter().map(|key| listed.get(key).cloned()));
        let reads = Vec::from_iter(keys.into_iter().filter(|key| !listed.contains_key(key)).map(read));
        let read = self.try_all(reads).await?;
        values.iter_mut().filter(|it| it.is_none()).zip(read).for_each(|(slot, value)| *slot = Some(value));
        Ok(values.into_iter().flatten().collect())
    }

    /// Returns the offset that `group` has committed in each of `queues`, which are topics and queue ids.
    ///
    /// Asks for the list of each topic with more than [`MAX_SINGLE_READS`] queues, and ignores a failure of
    /// that request. The list of a static topic would describe the physical queues that store it, so such a
    /// topic may only be passed if `self.is_static` is set, which turns the lists off.
    pub(crate) async fn commits(
        &self,
        group: &str,
        queues: Vec<(&str, i32)>,
    ) -> Result<Vec<Option<i64>>, AdminError> {
        let mut counts = BTreeMap::<&str, usize>::new();
        for (topic, _) in &queues {
            *counts.entry(*topic).or_default() += 1;
        }
        counts.retain(|_, count| *count > MAX_SINGLE_READS && !self.is_static);
        let mut lists = Vec::new();
        for topic in counts.into_keys() {
            lists.push(async move {
                let listed = self.queue(topic, 0).optional().listed_commits(group).await.unwrap_or_default();
                Ok(Vec::from_iter(listed.into_iter().map(|(id, offset)| ((topic, id), offset))))
            });
        }
        let listed = BTreeMap::from_iter(self.try_all(lists).await?.concat());
        self.listed_or_read(queues, &listed, |(topic, id)| self.committed(group, topic, id)).await
    }

    /// Reads the offset that `group` has committed in one queue. `None` if it has committed nothing there.
    pub(crate) async fn committed(
        &self,
        group: &str,
        topic: &str,
        queue_id: i32,
    ) -> Result<Option<i64>, AdminError> {
        let committed = self.queue(topic, queue_id).committed(group, Uncommitted::NotFound).await;
        committed.map_err(|error| self.failure(error))
    }

    /// Returns the range of stored offsets for each queue of `topic` that the broker lists, and for each id
    /// below `queues`. The latter matters before 5.3, where brokers omit the queues that are only readable.
    pub(super) async fn queue_ranges(&self, topic: &str, queues: u32) -> Result<Vec<QueueRange>, AdminError> {
        Ok(self.ranges_and_times(topic, queues).await?.0)
    }

    /// Like [`queue_ranges`](Self::queue_ranges). Also returns, by queue id, the store time of the last
    /// message in milliseconds, where the broker has listed one.
    pub(super) async fn ranges_and_times(
        &self,
        topic: &str,
        queues: u32,
    ) -> Result<(Vec<QueueRange>, BTreeMap<u32, i64>), AdminError> {
        let stats = self.read("list of offsets", &GetTopicStats { topic }).await?.offset_table.0;
        let listed: BTreeMap<i32, Range<i64>> =
            stats.iter().map(|(queue, it)| (queue.queue_id, it.min_offset..it.max_offset)).collect();
        let times =
            stats.iter().map(|(queue, it)| (queue.queue_id.cast_unsigned(), it.last_update_timestamp));
        let times = times.filter(|(_, stored_ms)| *stored_ms > 0).collect();
        let mut ids = Vec::from_iter((0..queues.cast_signed()).chain(listed.keys().copied()));
        ids.sort_unstable();
        ids.dedup();
        let ranges = self.listed_or_read(ids.clone(), &listed, |id| self.range(topic, id)).await?;
        let queue =
            |id: i32| MessageQueue::new(self.admin.strip(topic), Arc::clone(&self.name), id.cast_unsigned());
        let ranges =
            ids.into_iter().zip(ranges).map(|(id, offsets)| QueueRange { queue: queue(id), offsets });
        Ok((ranges.collect(), times))
    }
}
