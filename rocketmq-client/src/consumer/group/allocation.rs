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

/// Assigns the queues of a topic to the members of a group.
///
/// Members do not negotiate. Each member calculates its own share, so all must use the same strategy.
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
    /// Returns the queues assigned to `member`, which is one of `members`. Returned queues that are not in
    /// `queues` are ignored.
    ///
    /// Both lists are sorted as the Java client sorts them, and topic names include their namespace. An id
    /// that brokers list twice appears twice in `members`.
    ///
    /// This method should not block. If it panics, the assignment stays unchanged.
    fn allocate(&self, member: &str, members: &[String], queues: &[MessageQueue]) -> Vec<MessageQueue>;
}

/// The allocation strategies of the Java client. They produce the same assignments as in Java.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Allocation {
    /// Each member gets a range of adjacent queues, and the first members get one extra queue if there is a
    /// remainder (`AVG`). The default here, in Java and in Go.
    #[default]
    Average,
    /// Queues are assigned round-robin (`AVG_BY_CIRCLE`).
    Circular,
    /// A hash ring with ten points per member (`CONSISTENT_HASH`). A rebalance moves few queues, but the
    /// shares are uneven. The Go client uses a different ring.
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

/// Returns the union of the brokers' member lists, in Java's order. A single list is not enough: a restarted
/// broker may know only some members.
pub(super) fn merged_members<'a>(lists: impl Iterator<Item = &'a Vec<String>>) -> Vec<String> {
    let mut entries = BTreeSet::new();
    for list in lists {
        // Keep duplicates, because the other members assign a share to each entry of an id that is listed
        // twice.
        let mut counts = HashMap::new();
        entries.extend(list.iter().map(|id| (id, counts.entry(id).or_insert(0usize..).next())));
    }
    let mut members: Vec<_> = entries.into_iter().map(|(id, _)| id.clone()).collect();
    members.sort_by(|one, other| one.encode_utf16().cmp(other.encode_utf16()));
    members
}

/// Returns the queues assigned to `member`, or `None` if the strategy panicked. The strategy sees topic names
/// with their `namespace`.
pub(super) fn share(
    group: &str,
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
    let own = guarded(group, "strategy", || strategy.allocate(member, members, &qualified))?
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
