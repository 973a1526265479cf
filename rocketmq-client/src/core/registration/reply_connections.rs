//! The connections over which brokers pass replies on to a client.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use rocketmq_transport::{Peer, PendingRequestOwner, Transport};
use tokio::time::Instant;

/// The connection to each broker that the broker uses for replies. Cheap to clone.
///
/// A broker has one connection for the replies to a client. It forgets this connection when any producer group of the client
/// unregisters, or when an older connection of the client ends. Then it uses the next connection on which a group registers that it
/// did not know there, so further heartbeats do not help (`ProducerManager`).
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplyConnections(Arc<ConnectionTable>);

#[derive(Debug, Default)]
struct ConnectionTable {
    known: Mutex<HashMap<Peer, KnownConnection>>,
    /// Held while the client registers with brokers, so that other requests wait for that.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Clone, Copy, Debug)]
struct KnownConnection {
    generation: PendingRequestOwner,
    registered: Instant,
}

impl ReplyConnections {
    /// Waits until no other request registers the client.
    pub(super) async fn turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.0.turn.lock().await
    }

    /// Whether `broker` uses the current connection of `transport` for replies, as far as the client knows.
    pub(super) fn is_current(&self, transport: &Transport, broker: &Peer) -> bool {
        let known = self.known().get(broker).map(|known| known.generation);
        known.is_some() && known == transport.generation(broker)
    }

    /// Records that `broker` uses the current connection of `transport`.
    pub(super) fn record(&self, transport: &Transport, broker: Peer) {
        if let Some(generation) = transport.generation(&broker) {
            self.known().insert(broker, KnownConnection { generation, registered: Instant::now() });
        }
    }

    /// Forgets all connections, because the brokers do. The next request registers the client again.
    pub(super) fn forget(&self) {
        self.known().clear();
    }

    /// Forgets the connections that are known for some time, because a reply is missing. The brokers may have forgotten them.
    ///
    /// While the client registers again, other replies are refused. So requests without a reply must not cause that all the time.
    pub(crate) fn doubt(&self) {
        let now = Instant::now();
        self.known().retain(|_, known| now < known.registered + MIN_REGISTRATION);
    }

    fn known(&self) -> MutexGuard<'_, HashMap<Peer, KnownConnection>> {
        // Each change is one call on the map.
        self.0.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How long a registration is trusted although replies are missing.
const MIN_REGISTRATION: Duration = Duration::from_secs(10);
