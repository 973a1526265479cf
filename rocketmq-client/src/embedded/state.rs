//! The state of the embedded broker. Nothing here decodes a request or builds a response.

pub(crate) mod clients;
pub(crate) mod committed_offsets;
pub(crate) mod deliveries;
pub(crate) mod filter;
pub(crate) mod group_settings;
pub(crate) mod half_messages;
pub(crate) mod ordered_deliveries;
pub(crate) mod queue_locks;
pub(crate) mod scheduled;
pub(crate) mod stopped;
pub(crate) mod store;
pub(crate) mod topic;

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio_util::sync::CancellationToken;

use self::{
    clients::Clients,
    committed_offsets::CommittedOffsets,
    deliveries::{Deliveries, GroupQueue},
    filter::GroupFilters,
    group_settings::GroupSettings,
    half_messages::HalfMessages,
    ordered_deliveries::OrderedDeliveries,
    queue_locks::QueueLocks,
    scheduled::ScheduledMessages,
    stopped::StoppedServers,
    store::Store,
    topic::AutoCreateTopics,
};
use crate::{embedded::access::AccessControl, runtime::sync::Mutex};

/// The state that the name server and all brokers share.
#[derive(Debug)]
pub(crate) struct ClusterState {
    /// By the index of the broker. Set once all brokers listen, since their addresses are unknown before.
    pub(crate) nodes: OnceLock<Vec<BrokerNode>>,
    pub(crate) store: Store,
    pub(crate) committed_offsets: CommittedOffsets,
    pub(crate) deliveries: Deliveries,
    pub(crate) ordered_deliveries: OrderedDeliveries,
    pub(crate) scheduled: ScheduledMessages,
    /// Held while a message moves from `scheduled` or `deliveries` to a queue, since it is in neither place
    /// meanwhile. Taken before any other lock.
    pub(crate) moving: Mutex<()>,
    pub(crate) filters: GroupFilters,
    pub(crate) half_messages: HalfMessages,
    pub(crate) clients: Clients,
    pub(crate) group_settings: GroupSettings,
    pub(crate) queue_locks: QueueLocks,
    pub(crate) stopped: StoppedServers,
    pub(crate) auto_create: AutoCreateTopics,
    /// Whether new groups begin as if the first message of each queue were no longer in memory.
    pub(crate) has_old_topics: bool,
    /// The delay of each level, from level 1 on. Not empty.
    pub(crate) delay_levels: Vec<Duration>,
    pub(crate) max_message_bytes: usize,
    /// Checks every request to a broker. Without it, every request is allowed.
    pub(crate) access: Option<AccessControl>,
    /// Cancelled when the broker closes, which completes all long polls.
    pub(crate) closing: CancellationToken,
}

impl ClusterState {
    /// The offset that a group has committed, or has reached by acks.
    pub(crate) fn committed(&self, queue: &GroupQueue) -> Option<i64> {
        let acked = self.deliveries.acked_offset(queue);
        acked.max(self.committed_offsets.get(&queue.group, queue.key()))
    }
}

/// What a server is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerRole {
    NameServer,
    /// The master of the broker with this index has id 0, and its replicas have the ids from 1 on.
    Broker {
        index: usize,
        id: usize,
    },
}

/// The name and addresses of one broker.
#[derive(Debug)]
pub(crate) struct BrokerNode {
    pub(crate) name: Arc<str>,
    pub(crate) address: SocketAddr,
    /// In the order of their ids, from 1 on.
    pub(crate) replicas: Vec<SocketAddr>,
}
