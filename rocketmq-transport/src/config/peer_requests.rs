//! The trait for handling peer-initiated requests.

use std::{fmt, future::Future, pin::Pin};

use crate::{
    codec::{Command, command::Response},
    io::peer::Peer,
};

/// Handles requests that peers send over a transport's connections, such as broker notifications.
///
/// Each request runs in its own task, so that a slow handler delays neither responses nor other requests on
/// the connection. The handler must not block its thread. A connection runs at most
/// [`peer_request_limit`](crate::TransportConfig::peer_request_limit) such tasks. Beyond that limit, the peer
/// receives [`Code::SYSTEM_BUSY`](crate::Code::SYSTEM_BUSY), and one-way requests are dropped.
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
    /// Handles `request` from `peer` and returns the response, or `None` to send none. The response to a
    /// one-way request is discarded.
    ///
    /// The future is dropped when the connection closes. After
    /// [`peer_request_timeout`](crate::TransportConfig::peer_request_timeout) it is dropped as well, and the
    /// peer receives [`Code::SYSTEM_ERROR`](crate::Code::SYSTEM_ERROR).
    ///
    /// # Panics
    ///
    /// A panic fails only this request. The peer receives [`Code::SYSTEM_ERROR`](crate::Code::SYSTEM_ERROR).
    fn handle<'a>(&'a self, peer: &'a Peer, request: Command) -> Handling<'a>;
}

/// The future returned by [`PeerRequestHandler::handle`].
pub type Handling<'a> = Pin<Box<dyn Future<Output = Option<Response>> + Send + 'a>>;
