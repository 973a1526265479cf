//! The interface to the code that handles the requests of a peer.

use std::{fmt, future::Future, pin::Pin};

use crate::{
    codec::{Command, command::Response},
    io::peer::Peer,
};

/// Handles the requests that peers send over the connections of a transport, for example the notices of a broker.
///
/// Each request has a task of its own, so that a slow handler delays neither responses nor other requests of the connection. It must not
/// block its thread. A connection has at most [`peer_request_limit`](crate::TransportConfig::peer_request_limit) such tasks. The peer
/// receives [`Code::SYSTEM_BUSY`](crate::Code::SYSTEM_BUSY) for any further request, and one-way requests are dropped.
///
/// # Examples
///
/// ```
/// use std::{future::ready, sync::Arc};
/// use rocketmq_transport::{Command, Handling, Peer, PeerRequestHandler, Response, Transport, TransportConfig};
///
/// /// Logs the notices of brokers.
/// #[derive(Debug)]
/// struct Notices;
///
/// impl PeerRequestHandler for Notices {
///     fn handle<'a>(&'a self, peer: &'a Peer, request: Command) -> Handling<'a> {
///         println!("{peer} has sent {}", request.code());
///         Box::pin(ready(Some(Response::not_supported(request.code()))))
///     }
/// }
///
/// let transport = Transport::builder(TransportConfig::default()).peer_requests(Arc::new(Notices)).build()?;
/// # Ok::<(), rocketmq_transport::ConfigError>(())
/// ```
pub trait PeerRequestHandler: Send + Sync + fmt::Debug {
    /// Handles `request` of `peer`, and returns the response. `None` sends no response. The response to a one-way request is dropped.
    ///
    /// The future is dropped when the connection ends. After [`peer_request_timeout`](crate::TransportConfig::peer_request_timeout) it is
    /// dropped as well, and the peer receives [`Code::SYSTEM_ERROR`](crate::Code::SYSTEM_ERROR).
    ///
    /// # Panics
    ///
    /// A panic ends this request alone. The peer receives [`Code::SYSTEM_ERROR`](crate::Code::SYSTEM_ERROR).
    fn handle<'a>(&'a self, peer: &'a Peer, request: Command) -> Handling<'a>;
}

/// A request of a peer that is being handled.
pub type Handling<'a> = Pin<Box<dyn Future<Output = Option<Response>> + Send + 'a>>;
