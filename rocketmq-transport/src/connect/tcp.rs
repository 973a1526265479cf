//! The default connector: resolves the host and dials its addresses over plain TCP.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;

use super::{
    addresses::{PreferredAddresses, interleave, rotate},
    connector::{Connecting, Connector, DialOptions},
    dialer::{Dialer, SocketOptions, TcpDialer},
    error::ConnectError,
    keep_alive::KeepAlive,
    lookups::Lookups,
    race::Race,
    resolver::{Resolver, SystemResolver},
};
use crate::{
    core::deadline::RequestDeadline,
    io::{peer::Peer, stream::Stream},
};

/// The default connector. It connects over plain TCP with `TCP_NODELAY`, [`KeepAlive`] probes and a
/// [limit on unsent bytes](Self::max_unsent_bytes).
///
/// A host that is not an IP address is resolved first. Several addresses are dialled as in RFC 8305 (Happy
/// Eyeballs): IPv6 and IPv4 alternate, each dial starts 250 ms after the previous one or when a dial fails,
/// and the first connection wins. The next dial to the same host starts with that address. At most 128
/// addresses of a host are dialled, and the winning address is remembered for up to 1,024 hosts.
///
/// The error is an [`io::Error`](std::io::Error) that holds a [`ConnectError`] with each address's error,
/// even after a timeout. Its kind is [`TimedOut`](std::io::ErrorKind::TimedOut) if any address did not
/// respond; otherwise it is the kind of the last address's error. Dropping the dial closes its sockets.
///
/// # Slow lookups
///
/// A name lookup may take 30 s, even if its dial ends earlier, and all dials to a peer share one lookup. If
/// a dial times out during the lookup, the requests that have time left wait for the next dial.
///
/// A lookup that outlasts its dial asks the resolver a second time, and the first answer counts. If a slow
/// lookup has left no dial enough time, its addresses serve one dial within two minutes. Other results are
/// not cached.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use rocketmq_transport::{ConnectError, Connector, Peer, RequestDeadline, TcpConnector};
///
/// # #[cfg(feature = "test-support")] rocketmq_transport::test_support::steady_clock();
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
/// let peer = Peer::from(listener.local_addr()?);
/// let connector = TcpConnector::new();
/// let deadline = RequestDeadline::after(Duration::from_secs(3));
/// assert!(connector.connect(&peer, deadline.into()).await.is_ok());
///
/// # let _keeps_the_port = listener.accept().await?;
/// drop(listener);
/// let error = connector.connect(&peer, deadline.into()).await.unwrap_err();
/// let reason = error.get_ref().and_then(|inner| inner.downcast_ref());
/// assert!(matches!(reason, Some(ConnectError::Dial { .. })));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct TcpConnector {
    lookups: Arc<Lookups>,
    dialer: Arc<dyn Dialer>,
    /// The default dialer's options, stored so that setting one preserves the others.
    options: SocketOptions,
    preferred: Arc<PreferredAddresses>,
}

impl TcpConnector {
    /// Creates a connector that uses the operating system's resolver.
    #[must_use]
    pub fn new() -> Self {
        Self::with_resolver(Arc::new(SystemResolver))
    }

    /// Creates a connector that resolves host names with `resolver`.
    #[must_use]
    pub fn with_resolver(resolver: Arc<dyn Resolver>) -> Self {
        let options = SocketOptions::default();
        let lookups = Arc::new(Lookups::new(resolver));
        Self { lookups, dialer: Arc::new(TcpDialer::new(options)), options, preferred: Arc::default() }
    }

    /// Configures TCP keep-alive; `None` disables it. This replaces any custom [`dialer`](Self::dialer).
    #[must_use]
    pub fn keep_alive(self, keep_alive: Option<KeepAlive>) -> Self {
        let options = SocketOptions { keep_alive, ..self.options };
        self.with_options(options)
    }

    /// Sets how many bytes may wait unsent in a socket (`TCP_NOTSENT_LOWAT`). Default 16 KiB. `None` and 0
    /// leave it to the system, which buffers megabytes. This replaces any custom [`dialer`](Self::dialer).
    ///
    /// When the link is saturated, further requests queue in the transport rather than in the socket. A
    /// request that times out in the transport is withdrawn and
    /// [certainly not sent](crate::Certainty::NotSent), whereas a request in the socket buffer still reaches
    /// the peer. Bytes already in transit do not count, and the system may exceed the limit by one segment of
    /// up to 64 KiB.
    ///
    /// The option takes effect only on Linux and Android. If the system refuses the option, connections are
    /// made without it, and the connector logs one warning.
    ///
    /// Requests in the buffers of a proxy or sidecar cannot be withdrawn either.
    ///
    /// On loopback the limit costs no throughput, but TLS with bodies of 1 MiB takes about a quarter more CPU
    /// time. Limits of 32 and 128 KiB cost nearly as much (medians of nine alternating rounds against no
    /// limit, with bodies of 1 KiB to 1 MiB).
    ///
    /// # Examples
    ///
    /// ```
    /// let connector = rocketmq_transport::TcpConnector::new().max_unsent_bytes(Some(1 << 20));
    /// ```
    #[must_use]
    pub fn max_unsent_bytes(self, max_unsent_bytes: Option<u32>) -> Self {
        let options = SocketOptions { max_unsent_bytes, ..self.options };
        self.with_options(options)
    }

    /// Replaces the dialer, which opens the connection to each address and sets all of its socket options.
    #[must_use]
    pub fn dialer(self, dialer: Arc<dyn Dialer>) -> Self {
        Self { dialer, ..self }
    }

    fn with_options(self, options: SocketOptions) -> Self {
        Self { dialer: Arc::new(TcpDialer::new(options)), options, ..self }
    }

    async fn open(&self, peer: &Peer, options: DialOptions) -> Result<Stream, ConnectError> {
        let DialOptions { deadline, avoid, progress } = options;
        let started = Instant::now();
        let (mut addresses, resolving) = match peer.host().parse::<IpAddr>() {
            Ok(literal) => (vec![SocketAddr::new(literal, peer.port())], Duration::ZERO),
            Err(_) => {
                progress.note_resolving();
                let addresses = self.resolve(peer, deadline).await?;
                progress.clear();
                (addresses, started.elapsed())
            }
        };
        let has_several = addresses.len() > 1;
        if has_several {
            rotate(&mut addresses, self.preferred.get(peer), avoid);
        }
        let mut race = Race::new(&*self.dialer, addresses);
        let connected = race.run(deadline, &progress).await;
        if connected.is_some() || !deadline.is_expired(Instant::now()) {
            // The lookup has left enough time, so the next dial needs no old addresses.
            self.lookups.take_kept(peer);
        }
        if has_several {
            // After a failure, the next dial starts with the first address not tried, so that all are tried
            // in the end.
            let next = connected.as_ref().map(|(address, _)| *address).or_else(|| race.not_tried());
            self.preferred.set(peer, next, Instant::now());
        }
        match connected {
            Some((address, mut stream)) => {
                // A custom dialer's stream may not know its remote address.
                stream.remote.get_or_insert(address);
                Ok(stream)
            }
            None => Err(ConnectError::Dial { failures: race.into_failures(), resolving }),
        }
    }

    async fn resolve(&self, peer: &Peer, deadline: RequestDeadline) -> Result<Vec<SocketAddr>, ConnectError> {
        match self.lookups.addresses(peer, deadline).await {
            Ok(addresses) if addresses.is_empty() => Err(ConnectError::NoAddress { peer: peer.clone() }),
            Ok(addresses) => Ok(interleave(addresses)),
            Err(source) => Err(ConnectError::Resolve { peer: peer.clone(), source }),
        }
    }
}

impl Default for TcpConnector {
    fn default() -> Self {
        Self::new()
    }
}

impl Connector for TcpConnector {
    fn connect<'a>(&'a self, peer: &'a Peer, options: DialOptions) -> Connecting<'a> {
        Box::pin(async move { Ok(self.open(peer, options).await?) })
    }

    fn resolver(&self) -> Option<Arc<dyn Resolver>> {
        Some(Arc::clone(&self.lookups) as _)
    }
}

#[cfg(test)]
mod tests;
