//! Connections through SOCKS5 proxies.

mod destinations;
mod error;
mod proxy;
mod tunnel;

use std::{io, sync::Arc};

use tokio::time::Instant;

use self::tunnel::open_tunnel;
pub use self::{
    destinations::Destinations,
    error::{Socks5ConfigError, Socks5Error, Socks5ErrorKind},
    proxy::Socks5Proxy,
};
use super::{
    connector::{Connecting, Connector, DialOptions},
    until::until,
};
use crate::io::{peer::Peer, stream::Stream};

/// Connects through SOCKS5 proxies, choosing the proxy by peer.
///
/// Requires the `socks5` feature.
///
/// Rules are checked in the order in which they were added, and the first match wins. If no rule matches, the
/// connection is direct. The proxy resolves peers' host names, so they need not resolve locally. For
/// that reason this connector has no [`resolver`](Connector::resolver).
///
/// Connecting to the proxy and waiting for its response count against the dial's deadline. If the proxy
/// fails, the error is an [`io::Error`] that holds a [`Socks5Error`].
///
/// For TLS inside the tunnel, pass this connector to a `TlsConnector`.
///
/// # Examples
///
/// ```
/// # fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
/// use rocketmq_transport::{Socks5Connector, Socks5Proxy, TcpConnector, Transport, TransportConfig};
///
/// let proxy = Socks5Proxy::new("proxy.example.com:1080".parse()?).credentials("user", "password")?;
/// let connector = Socks5Connector::new(Arc::new(TcpConnector::new()))
///     .directly("10.1.0.0/16".parse()?)
///     .through(proxy, "*".parse()?);
/// let transport = Transport::builder(TransportConfig::default()).connector(Arc::new(connector)).build()?;
/// # Ok(())
/// # }
/// # doc().unwrap();
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Socks5Connector {
    rules: Vec<Rule>,
    connector: Arc<dyn Connector>,
}

#[derive(Clone, Debug)]
struct Rule {
    destinations: Destinations,
    /// `None` for direct connections.
    proxy: Option<Socks5Proxy>,
}

impl Socks5Connector {
    /// Creates a connector with no rules. `connector` opens both proxy connections and direct connections.
    pub fn new(connector: Arc<dyn Connector>) -> Self {
        Self { rules: Vec::new(), connector }
    }

    /// Adds a rule that routes connections to `destinations` through `proxy`.
    pub fn through(mut self, proxy: Socks5Proxy, destinations: Destinations) -> Self {
        self.rules.push(Rule { destinations, proxy: Some(proxy) });
        self
    }

    /// Adds a rule that connects to `destinations` directly.
    pub fn directly(mut self, destinations: Destinations) -> Self {
        self.rules.push(Rule { destinations, proxy: None });
        self
    }

    fn proxy_for(&self, peer: &Peer) -> Option<&Socks5Proxy> {
        self.rules.iter().find(|rule| rule.destinations.contains(peer))?.proxy.as_ref()
    }

    async fn open(&self, peer: &Peer, options: DialOptions) -> io::Result<Stream> {
        let Some(proxy) = self.proxy_for(peer) else { return self.connector.connect(peer, options).await };
        let DialOptions { deadline, progress, .. } = options.clone();
        let connected = self.connector.connect(proxy.peer(), options).await;
        let stream = connected.map_err(|error| Socks5Error::unreachable(proxy.peer(), &error))?;
        let began = Instant::now();
        progress.note(format!("the SOCKS5 proxy {} has not connected to the peer yet", proxy.peer()));
        let opened = until(deadline.at(), open_tunnel(stream, proxy, peer)).await;
        Ok(opened.unwrap_or_else(|| Err(Socks5Error::timed_out(proxy.peer(), began.elapsed())))?)
    }
}

impl Connector for Socks5Connector {
    fn connect<'a>(&'a self, peer: &'a Peer, options: DialOptions) -> Connecting<'a> {
        Box::pin(self.open(peer, options))
    }
}
