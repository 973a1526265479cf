//! How the members of a group divide the queues of a topic.

use std::collections::{BTreeMap, HashMap};

use md5::{Digest, Md5};

use crate::message::queue::MessageQueue;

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
                    let (topic, broker, id) = (queue.topic(), queue.broker(), queue.id());
                    let point =
                        hash(&format!("MessageQueue [topic={topic}, brokerName={broker}, queueId={id}]"));
                    ring.range(point..).chain(&ring).next().is_some_and(|(_, owner)| *owner == member)
                };
                queues.iter().filter(is_own).cloned().collect()
            }
        }
    }
}

fn ring(members: &[String]) -> BTreeMap<u32, &str> {
    let (mut ring, mut points) = (BTreeMap::new(), HashMap::new());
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
