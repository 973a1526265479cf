//! Reads the offsets of all of a topic's queues at a broker with a few requests, instead of one per queue.
//!
//! Three requests each return a list with an entry for every queue of a topic:
//!
//! - [`GetTopicStats`]: the range of offsets that the queue stores;
//! - [`GetConsumeStats`]: the offset that a group has committed;
//! - [`GetTimeSpans`]: when the queue's first message and the group's next message were stored.
//!
//! A server may refuse them or leave queues out, so callers read the remaining queues one by one. They must
//! not be used for a static topic, because they describe the broker's own queues, whose ids and offsets
//! differ from that topic's. Consumers do not use them: they need a further permission, and take one of the
//! broker's admin threads.
//!
//! The second list has a 0 both for a commit of 0 and for a queue without a commit. The third tells most of
//! them apart, because the broker looks up the group's next message at the committed offset, or at -1 if
//! there is no commit:
//!
//! | the queue | the next message | the 0 stands for |
//! |---|---|---|
//! | has never had a message | is not looked up, since there is no lag | a commit |
//! | has never had a message | is missing | no commit |
//! | still has its first message | is found | a commit |
//! | still has its first message | is missing | probably no commit |
//! | has lost its first message | is missing either way | unknown |

use std::{collections::BTreeMap, ops::Range};

use super::queue_offsets::QueueOffsets;
use crate::{
    error::operation::OperationError,
    protocol::{
        admin::{
            group_progress::{GetConsumeStats, GetTimeSpans},
            topic_stats::GetTopicStats,
        },
        json::{Parsed, QueueName},
        offsets::committed_offset::Uncommitted,
        operation::Operation,
    },
    runtime::futures::{BoxFuture, boxed},
};

/// Up to this many queues of a topic at a broker are read one by one. That is cheaper for the broker, which
/// looks up a stored message for each queue that it lists.
pub(crate) const MAX_SINGLE_READS: usize = 32;

impl QueueOffsets<'_> {
    /// The offsets that the topic's queues store, by queue id.
    pub(crate) async fn listed_ranges(&self) -> Result<BTreeMap<i32, Range<i64>>, OperationError> {
        let listed = self.list(&GetTopicStats { topic: self.topic }).await?.offset_table.0;
        let own = listed.iter().filter(|(queue, _)| self.is_own(queue));
        Ok(own.map(|(queue, it)| (queue.queue_id, it.min_offset..it.max_offset)).collect())
    }

    /// By queue id, what `group` has committed. Omits the queues in which that is uncertain.
    pub(crate) fn listed_commits<'f>(
        &'f self,
        group: &'f str,
    ) -> BoxFuture<'f, Result<BTreeMap<i32, Option<i64>>, OperationError>> {
        boxed(async move {
            let request = GetConsumeStats { group, topic: Some(self.topic) };
            let mut listed = self.list(&request).await?.offset_table.0;
            let mut zeros = BTreeMap::new();
            let has_commits = listed.values().any(|it| it.consumer_offset > 0);
            if listed.values().filter(|it| it.consumer_offset == 0).count() > MAX_SINGLE_READS
                && let Ok(meanings) = self.meanings_of_zero(group, has_commits).await
            {
                zeros = meanings;
                // Otherwise a first commit since the list would be taken for a commit of 0.
                listed = self.list(&request).await?.offset_table.0;
            }
            listed.retain(|queue, _| self.is_own(queue));
            let known = listed.iter().filter_map(|(queue, it)| match it.consumer_offset {
                offset @ 1.. => Some((queue.queue_id, Some(offset))),
                0 => Some((queue.queue_id, *zeros.get(&queue.queue_id)?)),
                _ => None,
            });
            Ok(known.collect())
        })
    }

    /// By queue id, what a listed offset of 0 stands for, by the table above. `has_commits` says whether the
    /// group has an offset above 0 in any queue.
    async fn meanings_of_zero(
        &self,
        group: &str,
        has_commits: bool,
    ) -> Result<BTreeMap<i32, Option<i64>>, OperationError> {
        let spans = self.list(&GetTimeSpans { group, topic: self.topic }).await?.consume_time_span_set;
        let ranges = self.listed_ranges().await?;
        let mut meanings = BTreeMap::new();
        let mut missed = Vec::new();
        for span in &spans {
            let id = span.message_queue.queue_id;
            let Some(range) = ranges.get(&id) else { continue };
            let has_first = range.start == 0 && span.min_time_stamp > 0;
            match span.lacks_next_message() {
                false if range.end == 0 || has_first => drop(meanings.insert(id, Some(0))),
                true if range.end == 0 => drop(meanings.insert(id, None)),
                true if has_first => missed.push((span.min_time_stamp, id)),
                _ => {}
            }
        }
        // The broker also misses a first message that has moved to tiered storage. So a miss counts only for
        // a group that is new to the topic, and after a query for the oldest queue has confirmed it.
        if !has_commits
            && meanings.values().all(Option::is_none)
            && let Some(&(_, queue_id)) = missed.iter().min()
            && (Self { queue_id, ..*self }).committed(group, Uncommitted::NotFound).await?.is_none()
        {
            meanings.extend(missed.into_iter().map(|(_, id)| (id, None)));
        }
        Ok(meanings)
    }

    /// Whether the listed `queue` is at the expected broker. It is not if another has taken over the address.
    fn is_own(&self, queue: &QueueName) -> bool {
        queue.broker_name == self.broker
    }

    async fn list<T>(&self, request: &impl Operation<Response = Parsed<T>>) -> Result<T, OperationError> {
        let (list, _) = self.call(request).await?;
        list.map_err(|reason| OperationError::Unreadable { content: "list of offsets", reason })
    }
}
