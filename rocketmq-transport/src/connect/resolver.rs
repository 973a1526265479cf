//! Name resolution.

use std::{
    fmt,
    future::Future,
    io,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    pin::Pin,
    time::Duration,
};

use tokio::{net::lookup_host, time::timeout};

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
        Box::pin(async move {
            // Without this file, the C library would ask DNS for `localhost`.
            if peer.host().eq_ignore_ascii_case("localhost") && is_missing("/etc/hosts") {
                return Ok(vec![(Ipv4Addr::LOCALHOST, peer.port()).into()]);
            }
            let lookup = async { Ok(lookup_host((peer.host(), peer.port())).await?.collect()) };
            if !is_missing(DNS_SETTINGS) {
                return lookup.await;
            }
            let error = match timeout(MAX_LOCAL_LOOKUP, lookup).await {
                Ok(Ok(addresses)) => return Ok(addresses),
                Ok(Err(error)) => error,
                Err(_) => io::Error::from(io::ErrorKind::TimedOut),
            };
            Err(io::Error::new(error.kind(), format!("{DNS_SETTINGS} is missing: {error}")))
        })
    }
}

/// Whether this is a program for musl without `file`, as in a root folder that holds nothing else. glibc can
/// have other sources of names.
fn is_missing(file: &str) -> bool {
    cfg!(target_env = "musl") && matches!(Path::new(file).try_exists(), Ok(false))
}

const DNS_SETTINGS: &str = "/etc/resolv.conf";
/// Without [`DNS_SETTINGS`], the C library asks a DNS server on this machine. If there is none, musl waits
/// for 5 s, so requests would time out before an error could name the file.
const MAX_LOCAL_LOOKUP: Duration = Duration::from_secs(1);
