//! The last list of name servers from one source, and the fetch that its callers share.

use std::{
    fmt,
    future::{Ready, ready},
    sync::Arc,
    time::Duration,
};

use futures_util::future::{Either, FutureExt, Shared, WeakShared};
use rocketmq_transport::Peer;
use tokio::time::Instant;

use super::source::ListSource;
use crate::{
    error::operation::OperationError,
    runtime::{
        futures::{BoxFuture, boxed},
        sync::Mutex,
    },
};

/// The name servers that a source returns. A failed fetch keeps the previous list.
pub(super) struct FetchedList {
    pub(super) source: ListSource,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Empty until a fetch has succeeded.
    peers: Vec<Peer>,
    /// When the last fetch finished, and its result.
    last: Option<(Instant, Fetched)>,
    /// The fetch in progress. It is cancelled when its last waiter is dropped.
    fetch: Option<WeakShared<Fetch>>,
    /// Whether the latest fetch has got no further than looking up the host.
    is_resolving: bool,
}

type Fetched = Result<(), OperationError>;
type Fetch = BoxFuture<'static, Fetched>;

impl FetchedList {
    pub(super) fn new(source: ListSource) -> Self {
        Self { source, state: Mutex::default() }
    }

    /// The most recent list. Empty until a fetch has succeeded.
    pub(super) fn peers(&self) -> Vec<Peer> {
        self.state.lock().peers.clone()
    }

    pub(super) fn is_resolving(&self) -> bool {
        self.state.lock().is_resolving
    }

    /// Fetches the list. Concurrent callers share one fetch, which continues as long as any of them waits.
    ///
    /// The result is cached for [`MIN_PAUSE`], so that many failing sends do not cause many requests.
    pub(super) fn fetch(self: &Arc<Self>, now: Instant) -> Either<Ready<Fetched>, Shared<Fetch>> {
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
        let fetch = boxed(async move { list.run().await }).shared();
        state.fetch = fetch.downgrade();
        state.is_resolving = true;
        Either::Right(fetch)
    }

    /// Asks the source once, and updates the list.
    async fn run(&self) -> Fetched {
        let fetched = self.source.fetch(|| self.state.lock().is_resolving = false).await;
        let mut state = self.state.lock();
        let result = fetched.map(|peers| state.peers = peers);
        state.last = Some((Instant::now(), result.clone()));
        state.fetch = None;
        result
    }
}

impl fmt::Debug for FetchedList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FetchedList").field("source", &self.source).finish_non_exhaustive()
    }
}

/// The minimum time between two fetches.
const MIN_PAUSE: Duration = Duration::from_secs(1);
