//! The interface to the code that handles requests.

use std::{future::Future, net::SocketAddr};

use super::client_handle::ClientHandle;
use crate::codec::{Command, command::Response};

/// Handles the requests that a server receives.
///
/// A function of request and client address that returns a future is a handler too.
pub trait Handler: Send + Sync + 'static {
    /// Handles `request` of the client at `remote`, and returns the response. `None` sends no response. The response to a one-way
    /// request is dropped.
    ///
    /// Each request has its own task. The requests of one connection are handled concurrently, and each response is sent when it
    /// is ready, in no particular order. When the connection is lost, or [`max_drain`](crate::ServerConfig::max_drain) has passed,
    /// the future is dropped at its next await point.
    ///
    /// # Panics
    ///
    /// A panic of the future, or of the header of the response, ends that request alone. The client receives
    /// [`Code::SYSTEM_ERROR`](crate::Code::SYSTEM_ERROR) and a remark that says whose code panicked, or nothing if the request was
    /// one-way. The connection and its other requests continue. The panic message is left to the panic hook, since it may contain
    /// a message of a user.
    fn handle(&self, request: Command, remote: SocketAddr) -> impl Future<Output = Option<Response>> + Send;

    /// Called when the client at `remote` has connected, before its first request. `client` sends requests to it.
    ///
    /// This must not block. A panic is logged and has no other effect.
    fn connected(&self, remote: SocketAddr, client: ClientHandle) {
        let _ = (remote, client);
    }

    /// Called when the connection of the client at `remote` has ended: once per connection, after its last request. Only if the
    /// [`Server`](crate::Server) is dropped, requests may still be ending.
    ///
    /// This must not block. A panic is logged and has no other effect.
    fn disconnected(&self, remote: SocketAddr) {
        let _ = remote;
    }
}

impl<F, A> Handler for F
where
    F: Fn(Command, SocketAddr) -> A + Send + Sync + 'static,
    A: Future<Output = Option<Response>> + Send,
{
    fn handle(&self, request: Command, remote: SocketAddr) -> impl Future<Output = Option<Response>> + Send {
        self(request, remote)
    }
}
