//! One server of the cluster, which can be frozen, stopped and started again on its port.

use std::{
    net::{Ipv4Addr, SocketAddr},
    num::NonZeroUsize,
    sync::Arc,
};

use rocketmq_transport::{
    ClientHandle, Code, Command, Handler, Peer, Response, Server, ServerConfig, fault::FaultScript,
};
use tokio::sync::{Mutex, watch};

use crate::embedded::{error::EmbeddedBrokerError, handlers::ServerHandler, state::ServerRole};

/// A name server, master or replica on a port of 127.0.0.1.
pub(super) struct EmbeddedServer {
    pub(super) peer: Peer,
    pub(super) address: SocketAddr,
    pub(super) script: FaultScript,
    handler: Arc<InterruptibleHandler>,
    /// `None` while the server is stopped.
    listening: Mutex<Option<Server>>,
}

impl EmbeddedServer {
    /// Listens on `port`, or on a free one if it is 0.
    pub(super) async fn start(
        port: u16,
        handler: ServerHandler,
        script: FaultScript,
    ) -> Result<Self, EmbeddedBrokerError> {
        let handler =
            Arc::new(InterruptibleHandler { handler, condition: watch::Sender::new(Condition::Running) });
        let server = listen(port, &handler, &script).await?;
        let address = server.local_addr();
        Ok(Self { peer: address.into(), address, script, handler, listening: Mutex::new(Some(server)) })
    }

    pub(super) fn role(&self) -> ServerRole {
        self.handler.handler.role
    }

    /// Stops the server as if its process was killed. It leaves the routes at once.
    pub(super) async fn stop(&self) {
        self.end(&mut *self.listening.lock().await).await;
    }

    /// Restarts the server on its port, stopping it first if it is running.
    pub(super) async fn restart(&self) -> Result<(), EmbeddedBrokerError> {
        let mut listening = self.listening.lock().await;
        self.end(&mut listening).await;
        self.handler.condition.send_replace(Condition::Running);
        *listening = Some(listen(self.address.port(), &self.handler, &self.script).await?);
        self.handler.handler.state.stopped.remove(self.address);
        Ok(())
    }

    async fn end(&self, listening: &mut Option<Server>) {
        self.handler.handler.state.stopped.add(self.address);
        self.handler.condition.send_replace(Condition::Stopped);
        if let Some(server) = listening.take() {
            server.close().await;
        }
        if let ServerRole::Broker { index, id: 0 } = self.role() {
            self.handler.handler.state.queue_locks.clear(index);
        }
    }

    /// Stops processing requests until [`thaw`](Self::thaw).
    pub(super) fn freeze(&self) {
        self.handler.replace(Condition::Running, Condition::Frozen);
    }

    /// Processes the requests that have arrived since [`freeze`](Self::freeze), and all later ones.
    pub(super) fn thaw(&self) {
        self.handler.replace(Condition::Frozen, Condition::Running);
    }

    /// Stops the server gracefully, after it has responded to in-flight requests. A frozen server stops
    /// without responding.
    pub(super) async fn close(&self) {
        self.handler.replace(Condition::Frozen, Condition::Stopped);
        if let Some(server) = self.listening.lock().await.take() {
            server.close().await;
        }
    }
}

async fn listen(
    port: u16,
    handler: &Arc<InterruptibleHandler>,
    script: &FaultScript,
) -> Result<Server, EmbeddedBrokerError> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut config = ServerConfig::default();
    config.version = VERSION;
    config.max_in_flight = MAX_IN_FLIGHT;
    Server::bind_with_faults(address, Arc::clone(handler), config, script.clone())
        .await
        .map_err(|source| EmbeddedBrokerError::Listen { address, source })
}

/// Handles requests while the server runs.
struct InterruptibleHandler {
    handler: ServerHandler,
    condition: watch::Sender<Condition>,
}

/// Whether a server processes requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Running,
    /// Requests wait.
    Frozen,
    /// Requests get no response.
    Stopped,
}

impl InterruptibleHandler {
    fn replace(&self, old: Condition, new: Condition) {
        self.condition.send_if_modified(|condition| {
            let is_old = *condition == old;
            if is_old {
                *condition = new;
            }
            is_old
        });
    }

    async fn reached(&self, matches: impl Fn(Condition) -> bool) {
        // The sender exists as long as the handler.
        let _ = self.condition.subscribe().wait_for(|condition| matches(*condition)).await;
    }
}

impl Handler for InterruptibleHandler {
    async fn handle(&self, request: Command, remote: SocketAddr) -> Option<Response> {
        if *self.condition.borrow() != Condition::Running {
            self.reached(|condition| condition != Condition::Frozen).await;
        }
        if *self.condition.borrow() == Condition::Stopped {
            return None;
        }
        tokio::select! {
            biased;
            response = self.handler.handle(request, remote) => response,
            () = self.reached(|condition| condition == Condition::Stopped) => None,
        }
    }

    fn is_partial_success(&self, request: &Command, status: Code) -> bool {
        self.handler.is_partial_success(request, status)
    }

    fn connected(&self, remote: SocketAddr, client: ClientHandle) {
        self.handler.connected(remote, client);
    }

    fn disconnected(&self, remote: SocketAddr) {
        self.handler.disconnected(remote);
    }
}

/// A consumer can have a held pull for each of its queues on one connection, beside its other requests.
const MAX_IN_FLIGHT: NonZeroUsize = const { NonZeroUsize::new(16_384).expect("it is not zero") };

/// The version in responses: 5.5.0, so that clients send messages with any feature.
const VERSION: i16 = 513;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compatibility::{Feature, ServerVersion};

    #[test]
    fn the_reported_version_lacks_no_feature() {
        assert!(Feature::ALL.iter().all(|feature| !ServerVersion(VERSION.into()).lacks(feature)));
    }
}
