//! A name server list that is fetched from a URL, periodically and on demand.

use std::{
    fmt,
    future::{Future, Ready, ready},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use futures_util::future::{Either, FutureExt, Shared, WeakShared};
use rocketmq_transport::{Connector, Peer, RequestDeadline};
use tokio::time::{Instant, sleep};

use super::{http, peers::NameServerPeers, url::ListUrl};
use crate::{
    error::operation::OperationError,
    runtime::{sync::Mutex, time::until},
};

/// The name servers that a URL returns. A failed fetch keeps the previous list.
pub(crate) struct FetchedList {
    url: ListUrl,
    connector: Arc<dyn Connector>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Empty until a fetch has succeeded.
    peers: Arc<NameServerPeers>,
    /// When the last fetch finished, and its result.
    last: Option<(Instant, Fetched)>,
    /// The fetch in progress. It is cancelled when its last waiter is dropped.
    fetch: Option<WeakShared<Fetch>>,
}

type Fetched = Result<Arc<NameServerPeers>, OperationError>;
type Fetch = Pin<Box<dyn Future<Output = Fetched> + Send>>;

impl FetchedList {
    pub(crate) fn new(url: ListUrl, connector: Arc<dyn Connector>) -> Self {
        Self { url, connector, state: Mutex::default() }
    }

    /// The host and the port of the URL.
    pub(super) const fn server(&self) -> &Peer {
        self.url.peer()
    }

    /// The most recent list. Empty until a fetch has succeeded.
    pub(super) fn current(&self) -> Arc<NameServerPeers> {
        Arc::clone(&self.state.lock().peers)
    }

    /// Fetches the list. Concurrent callers share one fetch, which continues as long as any of them waits.
    ///
    /// The result is cached for [`MIN_PAUSE`], so that many failing sends do not cause many requests.
    pub(super) async fn fetch(self: &Arc<Self>) -> Fetched {
        self.recent_or_shared(Instant::now()).await
    }

    /// Joins the fetch in progress, else reuses a recent result, else starts a fetch.
    fn recent_or_shared(self: &Arc<Self>, now: Instant) -> Either<Ready<Fetched>, Shared<Fetch>> {
        let mut state = self.state.lock();
        if let Some(fetch) = state.fetch.as_ref().and_then(WeakShared::upgrade) {
            return Either::Right(fetch);
        }
        if let Some((ended, result)) = &state.last {
            // A timeout has already spaced the requests out.
            let was_silent = matches!(result, Err(OperationError::Silent { .. }));
            if !was_silent && now < *ended + MIN_PAUSE {
                return Either::Left(ready(result.clone()));
            }
        }
        let list = Arc::clone(self);
        let fetch = async move { list.run().await };
        let fetch = (Box::pin(fetch) as Fetch).shared();
        state.fetch = fetch.downgrade();
        Either::Right(fetch)
    }

    /// Makes one request and updates the list.
    async fn run(&self) -> Fetched {
        let began = Instant::now();
        let deadline = RequestDeadline::from(began, TIMEOUT);
        let fetched = until(deadline.at(), http::fetch(&self.url, &*self.connector, deadline)).await;
        let now = Instant::now();
        let result = match fetched {
            Some(Ok(peers)) => Ok(self.replace(peers)),
            Some(Err(error)) => Err(OperationError::NoNameServerList { reason: Arc::new(error) }),
            None => Err(OperationError::Silent { elapsed: now.saturating_duration_since(began) }),
        };
        let mut state = self.state.lock();
        state.last = Some((now, result.clone()));
        state.fetch = None;
        drop(state);
        result
    }

    /// Replaces the list if `peers` differs from it.
    fn replace(&self, peers: Vec<Peer>) -> Arc<NameServerPeers> {
        let current = self.current();
        if current.all() == peers {
            return current;
        }
        tracing::info!(url = ?self.url, name_servers = ?peers, "the list of name servers has changed");
        let new = Arc::new(NameServerPeers::new(peers));
        self.state.lock().peers = Arc::clone(&new);
        new
    }

    /// Refetches the list periodically. Never returns.
    pub(super) async fn keep_fresh(self: &Arc<Self>) {
        loop {
            if let Err(error) = self.fetch().await {
                tracing::warn!(
                    event = "name_server_list_fetch_failed", url = ?self.url, %error,
                    "the name server list could not be fetched"
                );
            }
            sleep(INTERVAL).await;
        }
    }
}

impl fmt::Debug for FetchedList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FetchedList").field("url", &self.url).finish_non_exhaustive()
    }
}

/// The interval of the fetches (`MQClientInstance.startScheduledTask`).
const INTERVAL: Duration = Duration::from_mins(2);
/// The timeout of one fetch (`DefaultTopAddressing`).
const TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum time between two fetches.
const MIN_PAUSE: Duration = Duration::from_secs(1);
