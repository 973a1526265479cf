//! The trait for handling a server's requests.

use std::{future::Future, net::SocketAddr};

use super::client_handle::ClientHandle;
use crate::codec::{
    Command,
    command::{Code, Response},
};

/// Handles the requests that a server receives.
///
/// Any function that takes a request and the client's address and returns a suitable future implements this
/// trait.
pub trait Handler: Send + Sync + 'static {
    /// Handles `request` from the client at `remote` and returns the response, or `None` to send none. The
    /// response to a one-way request is discarded.
    ///
    /// Each request runs in its own task. Requests on one connection are handled concurrently, and each
    /// response is sent when it is ready, in no particular order. When the connection is lost, or
    /// [`max_drain`](crate::ServerConfig::max_drain) has passed, the future is dropped at its next await
    /// point.
    ///
    /// # Panics
    ///
    /// A panic in the future or in the response's header fails only that request. The client receives
    /// [`Code::SYSTEM_ERROR`](crate::Code::SYSTEM_ERROR) and a remark that says whose code panicked, or
    /// nothing if the request was one-way. The connection and its other requests continue. The panic message
    /// is left to the panic hook, since it may contain user data.
    fn handle(&self, request: Command, remote: SocketAddr) -> impl Future<Output = Option<Response>> + Send;

    /// Whether `status` means that `request` was carried out, although with a shortfall. The default is
    /// `false`.
    ///
    /// Only fault injection asks: if it has to respond with such a status, it handles the request first, and
    /// keeps the fields of the response.
    fn is_partial_success(&self, request: &Command, status: Code) -> bool {
        let _ = (request, status);
        false
    }

    /// Called when the client at `remote` has connected, before its first request. `client` sends requests to
    /// it.
    ///
    /// This must not block. A panic is logged and has no other effect.
    fn connected(&self, remote: SocketAddr, client: ClientHandle) {
        let _ = (remote, client);
    }

    /// Called once when the connection from `remote` has closed, after its last request has finished. If the
    /// [`Server`](crate::Server) is dropped, however, requests may still be in the process of being aborted.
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
