//! What a client knows about the other members of its consumer groups.
//!
//! Java and Go consumers assign every registered member a share of each topic's queues, and a heartbeat
//! removes any topic that it does not list. POP and pull consumers would leave their share unread, so they
//! only register in groups without such members. They receive messages whether or not they are registered.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use rocketmq_transport::Peer;
use tokio::{sync::Notify, time::Instant};

use crate::{address::identity::takes_a_share, runtime::sync::Mutex};

/// The groups whose members divide the queues, and those whose members have changed. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct OtherMembers {
    groups: Arc<Mutex<GroupTable>>,
    changed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct GroupTable {
    /// When a member that takes a share was last seen, at any broker.
    divided: BTreeMap<Arc<str>, Instant>,
    /// Pending membership notifications, for this client's groups only.
    changed: BTreeSet<(Peer, Arc<str>)>,
}

impl OtherMembers {
    /// Records the `members` that a broker has listed. Returns whether members of `group` divide its queues.
    pub(super) fn record(&self, group: &Arc<str>, members: &[String]) -> bool {
        let mut groups = self.groups.lock();
        groups.divided.retain(|_, seen| seen.elapsed() < MEMORY);
        if !members.iter().any(|id| takes_a_share(id)) {
            return groups.divided.contains_key(group);
        }
        let is_new = groups.divided.insert(group.clone(), Instant::now()).is_none();
        drop(groups);
        if is_new {
            tracing::warn!(
                event = "group_has_rebalancing_members",
                group = &**group,
                "the group has members that assign its queues among themselves; this consumer does not take \
                 part, so messages may be delivered twice"
            );
        }
        true
    }

    /// Records the notice of `broker` that the members of `group` have changed.
    pub(crate) fn notify(&self, broker: Peer, group: Arc<str>) {
        self.groups.lock().changed.insert((broker, group));
        self.changed.notify_one();
    }

    /// Waits for such notices. Cancel safe.
    pub(crate) async fn changes(&self) -> BTreeSet<(Peer, Arc<str>)> {
        self.changed.notified().await;
        mem::take(&mut self.groups.lock().changed)
    }
}

/// How long a group counts as divided. A restarted broker lists nobody until the next heartbeats, and a
/// member may be restarting.
const MEMORY: Duration = Duration::from_mins(2);
