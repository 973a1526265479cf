//! The name servers of a client: fixed addresses, and those that are fetched from a URL or a `dns://` name.
//!
//! A URL or a name is a *source*. `fetched.rs` refreshes each source on its own, so that a slow one does not
//! hold up the others. [`NameServerList`] merges their results with the fixed addresses.

mod address;
mod fetched;
#[cfg(feature = "http-discovery")]
mod http;
mod peers;
mod source;
#[cfg(feature = "http-discovery")]
mod url;

use std::{
    env::{self, VarError},
    sync::Arc,
    time::Duration,
};

use rocketmq_transport::Peer;
use tokio::time::{Instant, sleep};

use self::fetched::FetchedList;
#[cfg(feature = "http-discovery")]
pub(crate) use self::url::ListUrl;
pub(crate) use self::{
    address::{NameServerAddress, parse},
    peers::NameServerPeers,
    source::ListSource,
};
use crate::{
    error::{build::BuildError, operation::OperationError},
    runtime::{futures::join_all, sync::Mutex},
};

/// The name servers of a client. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct NameServerList(Arc<List>);

#[derive(Debug)]
struct List {
    fixed: Vec<Peer>,
    fetched: Vec<Arc<FetchedList>>,
    /// The fixed addresses, followed by the last list of each source.
    current: Mutex<Arc<NameServerPeers>>,
}

impl NameServerList {
    pub(crate) fn new(fixed: Vec<Peer>, sources: Vec<ListSource>) -> Self {
        let current = Mutex::new(Arc::new(NameServerPeers::new(fixed.clone())));
        let fetched = sources.into_iter().map(|source| Arc::new(FetchedList::new(source))).collect();
        Self(Arc::new(List { fixed, fetched, current }))
    }

    /// The current name servers. A source that is not fetched yet contributes none.
    pub(crate) fn current(&self) -> Arc<NameServerPeers> {
        Arc::clone(&self.0.current.lock())
    }

    /// The sources. There are none if all addresses are fixed.
    pub(crate) fn sources(&self) -> impl Iterator<Item = SourceHandle> {
        self.0.fetched.iter().map(|fetched| SourceHandle { list: self.clone(), fetched: Arc::clone(fetched) })
    }

    /// Whether the source at `peer` is waiting for the lookup of its host.
    pub(crate) fn is_resolving(&self, peer: &Peer) -> bool {
        self.0.fetched.iter().any(|fetched| fetched.source.peer() == peer && fetched.is_resolving())
    }

    /// Refetches each source periodically, forever. Returns immediately if there is none.
    pub(crate) async fn keep_fresh(&self) {
        join_all(self.sources().map(SourceHandle::keep_fresh)).await;
    }

    /// Updates the current list from the sources, and returns it.
    fn merge(&self) -> Arc<NameServerPeers> {
        let mut current = self.0.current.lock();
        let mut peers = self.0.fixed.clone();
        for peer in self.0.fetched.iter().flat_map(|fetched| fetched.peers()) {
            if !peers.contains(&peer) {
                peers.push(peer);
            }
        }
        if current.all() == peers {
            return Arc::clone(&current);
        }
        let new = Arc::new(NameServerPeers::new(peers));
        // Stay with the same server. If it is a proxy, another one would move all connections and members.
        if let Some(first) = current.in_turn().next() {
            new.responded(first);
        }
        *current = Arc::clone(&new);
        drop(current);
        tracing::info!(name_servers = ?new.all(), "the list of name servers has changed");
        new
    }
}

/// One source of a [`NameServerList`].
pub(crate) struct SourceHandle {
    list: NameServerList,
    fetched: Arc<FetchedList>,
}

impl SourceHandle {
    pub(crate) fn source(&self) -> &ListSource {
        &self.fetched.source
    }

    /// The last list of this source. Empty until a fetch has succeeded.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        self.fetched.peers()
    }

    /// Fetches this source, and returns all name servers of the client. Cancel safe.
    pub(crate) async fn fetch(&self) -> Result<Arc<NameServerPeers>, OperationError> {
        self.fetched.fetch(Instant::now()).await?;
        Ok(self.list.merge())
    }

    /// The error of a caller that has waited for [`fetch`](Self::fetch) for `elapsed`, and gives up.
    pub(crate) fn unanswered(&self, elapsed: Duration) -> OperationError {
        OperationError::unanswered(elapsed, self.fetched.is_resolving())
    }

    async fn keep_fresh(self) {
        loop {
            if let Err(error) = self.fetch().await {
                tracing::warn!(
                    event = "name_server_list_fetch_failed", url = ?self.source(), %error,
                    "the name server list could not be fetched"
                );
            }
            sleep(self.source().interval()).await;
        }
    }
}

/// Reads the addresses from the environment.
pub(crate) fn from_environment() -> Result<Vec<NameServerAddress>, BuildError> {
    match env::var(VARIABLE) {
        Ok(list) => parse(&list).map_err(BuildError::NameServer),
        Err(VarError::NotPresent) => Err(BuildError::NoVariable(VARIABLE)),
        Err(VarError::NotUnicode(text)) => parse(&text.to_string_lossy()).map_err(BuildError::NameServer),
    }
}

/// The environment variable with the name servers (`MixAll.NAMESRV_ADDR_ENV`).
const VARIABLE: &str = "NAMESRV_ADDR";
