//! Where a list of name servers comes from, and how it is fetched once.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

#[cfg(feature = "http-discovery")]
use rocketmq_transport::Connector;
use rocketmq_transport::{ConnectError, Peer, Resolver};

#[cfg(feature = "http-discovery")]
use super::{http, url::ListUrl};
use crate::error::operation::OperationError;

/// A source of name servers.
pub(crate) enum ListSource {
    /// Each address of the host is a name server.
    Dns { name: Peer, resolver: Arc<dyn Resolver> },
    /// An HTTP server returns the list.
    #[cfg(feature = "http-discovery")]
    Url { url: ListUrl, connector: Arc<dyn Connector> },
}

impl ListSource {
    /// The name, or the server of the URL.
    pub(crate) const fn peer(&self) -> &Peer {
        match self {
            Self::Dns { name, .. } => name,
            #[cfg(feature = "http-discovery")]
            Self::Url { url, .. } => url.peer(),
        }
    }

    /// The time between two regular fetches.
    pub(super) const fn interval(&self) -> Duration {
        match self {
            // Pods move often, and Kubernetes lets clients cache their addresses for at most this time.
            Self::Dns { .. } => Duration::from_secs(30),
            // As in `MQClientInstance.startScheduledTask`.
            #[cfg(feature = "http-discovery")]
            Self::Url { .. } => Duration::from_mins(2),
        }
    }

    /// Fetches the list, which is never empty. Calls `resolved` once the host has been looked up.
    pub(super) async fn fetch(&self, resolved: impl FnOnce()) -> Result<Vec<Peer>, OperationError> {
        match self {
            Self::Dns { name, resolver } => {
                let addresses = resolve(name, &**resolver).await?;
                resolved();
                Ok(addresses.into_iter().map(|address| name.at(address)).collect())
            }
            #[cfg(feature = "http-discovery")]
            Self::Url { url, connector } => {
                // A slow lookup would use up the request's timeout. The connector keeps the result of such a
                // lookup for the dial that follows.
                if let Some(resolver) = connector.resolver() {
                    resolve(url.peer(), &*resolver).await?;
                }
                resolved();
                http::fetch(url, &**connector).await
            }
        }
    }
}

/// The addresses of `peer`. They are sorted, because DNS servers rotate them.
async fn resolve(peer: &Peer, resolver: &dyn Resolver) -> Result<Vec<SocketAddr>, OperationError> {
    let error = match resolver.resolve(peer).await {
        Ok(addresses) if addresses.is_empty() => ConnectError::NoAddress { peer: peer.clone() },
        Ok(mut addresses) => {
            addresses.sort_unstable();
            addresses.dedup();
            return Ok(addresses);
        }
        Err(source) => ConnectError::Resolve { peer: peer.clone(), source },
    };
    Err(OperationError::NoNameServerList { reason: Arc::new(error) })
}

impl fmt::Debug for ListSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dns { name, .. } => write!(f, "dns://{name}"),
            #[cfg(feature = "http-discovery")]
            Self::Url { url, .. } => url.fmt(f),
        }
    }
}
