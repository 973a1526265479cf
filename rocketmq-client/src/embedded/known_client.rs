//! A client that an embedded broker knows.

use std::{fmt, net::SocketAddr, sync::Arc};

use rocketmq_transport::Excerpt;

/// A client that is registered with an embedded broker through heartbeats. It stays registered until it
/// unregisters or its connection closes.
///
/// Requires the `embedded-broker` feature.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KnownClient {
    /// The id that the client chose for itself.
    pub client_id: String,
    /// The name of the broker that knows the client.
    pub broker: Arc<str>,
    /// The client's address.
    pub remote: SocketAddr,
    /// The groups of its producers, in alphabetical order.
    pub producer_groups: Vec<String>,
    /// The groups of its consumers, in alphabetical order.
    pub consumer_groups: Vec<String>,
}

impl fmt::Debug for KnownClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KnownClient")
            .field("client_id", &Excerpt::name(&self.client_id))
            .field("broker", &self.broker)
            .field("remote", &self.remote)
            .field("producer_groups", &self.producer_groups.len())
            .field("consumer_groups", &self.consumer_groups.len())
            .finish()
    }
}
