//! How the members of a group divide the queues of a topic.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use md5::{Digest, Md5};

use crate::{
    consumer::settings::guarded,
    message::{namespace::Namespace, queue::MessageQueue},
    offsets::readable_queues,
    protocol::route::TopicRoute,
};

/// Divides the queues of a topic. Members do not negotiate: each one calculates its own share, so all need the same strategy.
///
/// # Examples
///
/// ```
/// use rocketmq_client::{AllocationStrategy, MessageQueue};
///
/// /// The first member does all the work, and the others stand by.
/// struct Standby;
///
/// impl AllocationStrategy for Standby {
///     fn allocate(&self, member: &str, members: &[String], queues: &[MessageQueue]) -> Vec<MessageQueue> {
///         if members[0] == member { queues.to_vec() } else { Vec::new() }
///     }
/// }
/// ```
#[doc(alias("AllocateMessageQueueStrategy", "rebalance"))]
pub trait AllocationStrategy: Send + Sync + 'static {
    /// Returns the share of `member`, which is one of `members`. Queues that are not in `queues` are ignored.
    ///
    /// Both lists are sorted as Java sorts them, and topics have their namespace. An id that brokers list twice is in `members` twice.
    /// The method should not block. After a panic the share stays as it is.
    fn allocate(&self, member: &str, members: &[String], queues: &[MessageQueue]) -> Vec<MessageQueue>;
}

/// The strategies of Java's client, with the same results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Allocation {
    /// Each member gets adjacent queues, and the first members one more (`AVG`). The default here, in Java and in Go.
    #[default]
    Average,
    /// The queues are dealt out one by one (`AVG_BY_CIRCLE`).
    Circular,
    /// A ring with ten points per member (`CONSISTENT_HASH`): few queues move, and shares are uneven. Go's ring is another one.
    ConsistentHash,
}

impl AllocationStrategy for Allocation {
    fn allocate(&self, member: &str, members: &[String], queues: &[MessageQueue]) -> Vec<MessageQueue> {
        let Some(index) = members.iter().position(|id| id == member) else { return Vec::new() };
        match self {
            Self::Average => {
                let start = |index: usize| {
                    index * (queues.len() / members.len()) + index.min(queues.len() % members.len())
                };
                queues[start(index)..start(index + 1)].to_vec()
            }
            Self::Circular => queues.iter().skip(index).step_by(members.len()).cloned().collect(),
            Self::ConsistentHash => {
                let ring = ring(members);
                let is_own = |queue: &&MessageQueue| {
                    let topic = queue.topic();
                    let broker = queue.broker();
                    let id = queue.id();
                    let point =
                        hash(&format!("MessageQueue [topic={topic}, brokerName={broker}, queueId={id}]"));
                    ring.range(point..).chain(&ring).next().is_some_and(|(_, owner)| *owner == member)
                };
                queues.iter().filter(is_own).cloned().collect()
            }
        }
    }
}

/// The readable queues in the order in which Java divides them.
pub(super) fn sorted_queues(topic: &Arc<str>, route: &TopicRoute) -> Vec<MessageQueue> {
    let mut queues = readable_queues(topic, route);
    if route.topic_queue_mapping_by_broker.is_empty() {
        queues.sort_by(|one, other| one.broker().encode_utf16().cmp(other.broker().encode_utf16()));
    } else {
        // For Java, all queues of a static topic are at one logical broker.
        queues.sort_by_key(MessageQueue::id);
    }
    queues
}

/// The members that any of the brokers lists, in Java's order. One broker alone may have restarted, and know only some.
pub(super) fn merged_members<'a>(lists: impl Iterator<Item = &'a Vec<String>>) -> Vec<String> {
    let mut entries = BTreeSet::new();
    for list in lists {
        // The others give a share to each entry of an id that is listed twice.
        let mut counts = HashMap::new();
        entries.extend(list.iter().map(|id| (id, counts.entry(id).or_insert(0usize..).next())));
    }
    let mut members: Vec<_> = entries.into_iter().map(|(id, _)| id.clone()).collect();
    members.sort_by(|one, other| one.encode_utf16().cmp(other.encode_utf16()));
    members
}

/// The share of `member` in `queues`, which the strategy sees with their `namespace`. `None` if it has panicked.
pub(super) fn share(
    strategy: &dyn AllocationStrategy,
    namespace: &Namespace,
    member: &str,
    members: &[String],
    queues: &[MessageQueue],
) -> Option<BTreeSet<MessageQueue>> {
    let Some(first) = queues.first() else { return Some(BTreeSet::new()) };
    let topic: Arc<str> = namespace.qualify(first.topic()).into();
    let qualify = |queue: &MessageQueue| {
        MessageQueue::new(Arc::clone(&topic), Arc::clone(queue.shared_broker()), queue.id())
    };
    let qualified: Vec<_> = queues.iter().map(qualify).collect();
    let own = guarded("strategy", || strategy.allocate(member, members, &qualified))?
        .into_iter()
        .collect::<BTreeSet<_>>();
    Some(
        queues
            .iter()
            .zip(&qualified)
            .filter(|(_, name)| own.contains(name))
            .map(|(queue, _)| queue.clone())
            .collect(),
    )
}

fn ring(members: &[String]) -> BTreeMap<u32, &str> {
    let mut ring = BTreeMap::new();
    let mut points = HashMap::new();
    for member in members {
        // An id that is listed again gets further points.
        let numbers = points.entry(member).or_insert(0usize..);
        ring.extend(
            numbers.take(POINTS).map(|number| (hash(&format!("{member}-{number}")), member.as_str())),
        );
    }
    ring
}

fn hash(key: &str) -> u32 {
    let digest = Md5::digest(key);
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}

const POINTS: usize = 10;
