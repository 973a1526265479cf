//! A remoting protocol server, for mock brokers and tests.
//!
//! A [`Server`] accepts connections, passes each request to a [`Handler`], and writes its response.

mod acceptor;
mod client_handle;
mod config;
mod connection;
mod handler;
mod output_buffer;
pub(crate) mod responder;
mod shared;

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll},
};

use tokio::{net::TcpListener, task::AbortHandle};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub(crate) use self::{acceptor::Incoming, connection::serve_stream};
use self::{
    acceptor::{accept, incoming},
    responder::Responder,
    shared::{ServerCounters, ServerShared},
};
pub use self::{
    client_handle::ClientHandle,
    config::{ResponseEncoding, ServerConfig},
    handler::Handler,
};
use crate::{core::failure::CloseCause, io::stream::Stream};

/// A listening socket and its connections.
///
/// **The server is for tests and trusted clients.** It has no authentication, no TLS, and no limit on the
/// number of connections. A connection holds up to [`max_in_flight`](ServerConfig::max_in_flight) requests or
/// their responses, whatever their size. With the defaults, 256 frames of 16 MiB take 4 GiB.
///
/// Dropping the server aborts the listener and all connections. The port is free once the runtime has dropped
/// their tasks.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> std::io::Result<()> {
/// use std::{net::SocketAddr, sync::Arc};
/// use rocketmq_transport::{Code, Command, Response, Server, ServerConfig};
///
/// let echo = |request: Command, _: SocketAddr| async move {
///     let body = request.body_bytes();
///     Some(Response::success().with_body(body))
/// };
/// let address = SocketAddr::from(([127, 0, 0, 1], 0));
/// let server = Server::bind(address, Arc::new(echo), ServerConfig::default()).await?;
/// assert_ne!(server.local_addr().port(), 0);
/// server.close().await;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Server {
    local_addr: SocketAddr,
    counters: Arc<ServerCounters>,
    stop: CancellationToken,
    tasks: TaskTracker,
    acceptor: AbortHandle,
}

impl Server {
    /// Listens on `address` and starts to accept connections. Port 0 means any free port.
    ///
    /// # Errors
    ///
    /// Returns the operating system's error, for example if the port is in use.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: dropping the future closes the socket.
    pub async fn bind(
        address: SocketAddr,
        handler: Arc<impl Handler>,
        config: ServerConfig,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let local_addr = listener.local_addr()?;
        Ok(Self::start(local_addr, incoming(listener), handler, config))
    }

    /// The address that the server listens on, with the actual port.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// The number of open connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.counters.open.load(Relaxed)
    }

    /// The number of received frames that were ignored because they were not requests.
    #[must_use]
    pub fn ignored(&self) -> u64 {
        self.counters.ignored.load(Relaxed)
    }

    /// Closes the server gracefully: it stops listening and reading requests, and requests in flight may
    /// continue for [`max_drain`](ServerConfig::max_drain). Returns once their responses are written, and all
    /// connections and tasks have finished. Further calls wait for the same shutdown.
    ///
    /// # Cancel safety
    ///
    /// The server closes even if the future is dropped.
    pub async fn close(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Starts to accept `incoming` connections, in the current runtime.
    pub(crate) fn start(
        local_addr: SocketAddr,
        incoming: impl FnMut(&mut Context<'_>) -> Poll<Incoming> + Send + 'static,
        responder: Arc<impl Responder>,
        config: ServerConfig,
    ) -> Self {
        let shared = ServerShared::new(responder, config);
        let counters = Arc::clone(&shared.counters);
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let acceptor = tasks.spawn(accept(incoming, shared, stop.clone())).abort_handle();
        Self { local_addr, counters, stop, tasks, acceptor }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // This task owns the listener and the tasks of the connections, which own the tasks of the requests.
        self.acceptor.abort();
    }
}

/// Serves one client over `stream`, without a listening socket, and returns why the connection closed.
/// `remote` is the client address passed to the handler.
///
/// # Cancel safety
///
/// Dropping the future closes the stream and aborts the requests in flight.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// use std::{net::SocketAddr, sync::Arc};
/// use rocketmq_transport::{WriteReport, CloseCause, Command, ServerConfig, Stream, serve};
///
/// let silent = |_: Command, _: SocketAddr| async { None };
/// let (near, far) = tokio::io::duplex(1024);
/// drop(far);
/// let remote = SocketAddr::from(([192, 0, 2, 1], 1));
/// let stream = Stream::new(near, WriteReport::Exact);
/// let cause = serve(stream, remote, Arc::new(silent), ServerConfig::default()).await;
/// assert!(matches!(cause, CloseCause::EndOfStream));
/// # }
/// ```
pub async fn serve(
    stream: Stream,
    remote: SocketAddr,
    handler: Arc<impl Handler>,
    config: ServerConfig,
) -> CloseCause {
    serve_stream(stream, remote, handler, config).await
}

#[cfg(test)]
mod tests;
