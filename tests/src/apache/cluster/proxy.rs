//! Apache's proxy in front of a cluster.

use std::net::SocketAddr;

use super::{Cluster, GET_ROUTEINFO_BY_TOPIC, list, text};
use crate::apache::{
    error::HarnessError,
    node::{CLUSTER_NAME, Node},
    rpc,
    run_folder::RunFolder,
};

/// A running proxy in cluster mode. It listens on all addresses, which cannot be configured. Dropping it kills the process.
#[derive(Debug)]
pub struct Proxy {
    // The folder must be dropped last.
    node: Node,
    _folder: RunFolder,
}

impl Proxy {
    /// The address that clients use in place of a name server.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.node.address()
    }
}

impl Cluster {
    /// Starts a proxy, and waits until it serves routes. Version 4 has none.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] has the output of the process if it does not start.
    pub fn start_proxy(&self) -> Result<Proxy, HarnessError> {
        self.wait_for_index()?;
        let folder = RunFolder::new()?;
        let node = Node::proxy(&self.distribution, folder.path().join("proxy"), &list(&self.name_servers()))?;
        let ready =
            |proxy| text(rpc::call(proxy, GET_ROUTEINFO_BY_TOPIC, &[("topic", CLUSTER_NAME)], "")).map(drop);
        Ok(Proxy { node: node.wait_until_ready(ready)?, _folder: folder })
    }
}
