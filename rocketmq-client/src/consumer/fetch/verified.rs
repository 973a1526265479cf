//! Caches the results of broker [identity](super::identity) checks. A consumer's pullers and offset requests
//! share the cache.

use std::{collections::BTreeMap, sync::Arc};

use rocketmq_transport::{Peer, PendingRequestOwner};
use tokio::time::Instant;

use crate::{core::ClientCore, error::operation::OperationError, runtime::sync::Mutex};

/// The verified connections of one consumer, by broker name.
#[derive(Debug, Default)]
pub(super) struct VerifiedBrokers(Mutex<BTreeMap<Arc<str>, Arc<VerifiedBroker>>>);

#[derive(Debug, Default)]
pub(super) struct VerifiedBroker {
    /// The connections that are known to reach the master or a replica of this broker.
    connections: Mutex<Vec<(Peer, PendingRequestOwner)>>,
    /// Locked during a probe, so that the queues of the broker share one request.
    pub(super) last_probe: tokio::sync::Mutex<Option<Probe>>,
}

/// The result of asking a server for a message that the consumer has read before.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) peer: Peer,
    pub(super) ended_at: Instant,
    pub(super) has_message: Result<bool, OperationError>,
}

impl VerifiedBrokers {
    pub(super) fn get(&self, broker: &Arc<str>) -> Arc<VerifiedBroker> {
        Arc::clone(self.0.lock().entry(Arc::clone(broker)).or_default())
    }
}

impl VerifiedBroker {
    pub(super) fn contains(&self, connection: PendingRequestOwner) -> bool {
        self.connections.lock().iter().any(|(_, known)| *known == connection)
    }

    /// Adds a connection, and forgets those that `client` no longer uses.
    pub(super) fn insert(&self, peer: &Peer, connection: PendingRequestOwner, client: &ClientCore) {
        let mut connections = self.connections.lock();
        connections.retain(|(peer, known)| {
            let current = [client.transport.generation(peer), client.bulk.generation(peer)];
            *known != connection && current.contains(&Some(*known))
        });
        connections.push((peer.clone(), connection));
    }
}
