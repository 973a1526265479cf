//! Which queues are read at which broker, and in which order. Does no I/O.

use std::collections::{HashMap, VecDeque};

use rocketmq_transport::Peer;
use tokio::time::Instant;

use super::error::OffsetError;
use crate::{message::queue::MessageQueue, protocol::route::TopicRoute};

/// The queues of one call, deduplicated.
#[derive(Debug, Default)]
pub(super) struct DistinctQueues {
    pub(super) queues: Vec<MessageQueue>,
    /// The index in `queues` for each queue of the caller.
    pub(super) indexes: Vec<usize>,
}

impl FromIterator<MessageQueue> for DistinctQueues {
    fn from_iter<I: IntoIterator<Item = MessageQueue>>(requested: I) -> Self {
        let mut distinct = Self::default();
        let mut known = HashMap::new();
        for queue in requested {
            let index = *known.entry(queue).or_insert_with_key(|queue| {
                distinct.queues.push(queue.clone());
                distinct.queues.len() - 1
            });
            distinct.indexes.push(index);
        }
        distinct
    }
}

/// The queues to read at one broker, by their index.
#[derive(Debug)]
pub(super) struct BrokerQueues {
    pub(super) peer: Peer,
    pub(super) pending: VecDeque<usize>,
    /// Whether any of the queues belongs to a static topic.
    pub(super) has_static: bool,
    /// When the broker last returned an offset, if that restarts the call's timeout.
    pub(super) answered_at: Option<Instant>,
}

impl BrokerQueues {
    pub(super) const fn new(peer: Peer) -> Self {
        Self { peer, pending: VecDeque::new(), has_static: false, answered_at: None }
    }

    /// Rotates the queues by `offset`. Queues that another call is reading (`is_read`) go last, because that
    /// read may never complete.
    pub(super) fn arrange(&mut self, offset: usize, is_read: impl Fn(&Peer, usize) -> bool) {
        let count = self.pending.len();
        self.pending.rotate_left(offset % count.max(1));
        let (last, first): (Vec<_>, Vec<_>) =
            self.pending.drain(..).partition(|index| is_read(&self.peer, *index));
        self.pending.extend(first.into_iter().chain(last));
    }
}

/// Checks that `route` has `queue`.
pub(super) fn check(route: &TopicRoute, queue: &MessageQueue) -> Result<(), OffsetError> {
    if !route.topic_queue_mapping_by_broker.is_empty() {
        let mapping = route.topic_queue_mapping_by_broker.get(queue.broker());
        let has_queue =
            mapping.ok_or(OffsetError::NoSuchBroker)?.curr_id_map.contains_key(&queue.id().into());
        return if has_queue { Ok(()) } else { Err(OffsetError::NoSuchQueue) };
    }
    let mut entries = route.queue_datas.iter().filter(|entry| entry.broker_name == queue.broker()).peekable();
    entries.peek().ok_or(OffsetError::NoSuchBroker)?;
    let exists = |count: i32| i64::from(queue.id()) < i64::from(count);
    let has_queue = entries.any(|entry| exists(entry.read_queue_nums.max(entry.write_queue_nums)));
    if has_queue { Ok(()) } else { Err(OffsetError::NoSuchQueue) }
}
