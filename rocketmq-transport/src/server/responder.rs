//! The output of a server for each request.

use std::{future::Future, net::SocketAddr};

use bytes::Bytes;

use super::{client_handle::ClientHandle, handler::Handler};
use crate::codec::{
    Command,
    command::{Opaque, Response},
};

/// Produces the output for each request. Every [`Handler`] is a responder, with one response or none.
pub(crate) trait Responder: Send + Sync + 'static {
    /// The result of [`prepare`](Self::prepare).
    type Prepared: Send + 'static;

    /// Called for each request in the order of arrival, before the task of the request starts.
    fn prepare(&self, request: &Command, remote: SocketAddr) -> Self::Prepared;

    /// Handles a request in its own task, as [`Handler::handle`].
    fn respond(
        &self,
        request: Command,
        remote: SocketAddr,
        prepared: Self::Prepared,
    ) -> impl Future<Output = Responses> + Send;

    /// Same as [`Handler::connected`].
    fn connected(&self, remote: SocketAddr, client: ClientHandle);

    /// Same as [`Handler::disconnected`].
    fn disconnected(&self, remote: SocketAddr);
}

/// The bytes to write for one request: `raw`, then `copies` times `response`.
#[derive(Debug, Default)]
pub(crate) struct Responses {
    pub(crate) raw: Bytes,
    pub(crate) response: Option<Response>,
    pub(crate) copies: usize,
    /// The opaque to respond with, or `None` to use the request's.
    pub(crate) opaque: Option<Opaque>,
}

impl From<Option<Response>> for Responses {
    fn from(response: Option<Response>) -> Self {
        Self { response, copies: 1, ..Self::default() }
    }
}

impl<H: Handler> Responder for H {
    type Prepared = ();

    fn prepare(&self, _: &Command, _: SocketAddr) {}

    async fn respond(&self, request: Command, remote: SocketAddr, (): ()) -> Responses {
        self.handle(request, remote).await.into()
    }

    fn connected(&self, remote: SocketAddr, client: ClientHandle) {
        Handler::connected(self, remote, client);
    }

    fn disconnected(&self, remote: SocketAddr) {
        Handler::disconnected(self, remote);
    }
}
