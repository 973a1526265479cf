//! Name resolution.

use std::{fmt, future::Future, io, net::SocketAddr, pin::Pin};

use tokio::net::lookup_host;

use crate::io::peer::Peer;

/// Resolves host names. Implement it for service discovery and tests.
///
/// **Give your implementation its own timeout.** All dials to a peer wait for the same call, which continues
/// after they have timed out. When the first dial times out, the connector makes one more call. If that hangs
/// too, the name stays blocked until 30 s after the first call. A `dns://` name gets no second call, so a
/// single hung call blocks it for 30 s.
pub trait Resolver: Send + Sync + fmt::Debug {
    /// Returns the addresses of `peer`, the preferred one first.
    fn resolve<'a>(&'a self, peer: &'a Peer) -> Resolving<'a>;
}

/// The future returned by [`Resolver::resolve`].
pub type Resolving<'a> = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'a>>;

/// The resolver of the operating system.
#[derive(Debug)]
pub(super) struct SystemResolver;

impl Resolver for SystemResolver {
    fn resolve<'a>(&'a self, peer: &'a Peer) -> Resolving<'a> {
        Box::pin(async move { Ok(lookup_host((peer.host(), peer.port())).await?.collect()) })
    }
}
