//! Collecting the responses of all name servers. One that has restarted knows only the brokers that have registered since.

use std::{collections::HashSet, error::Error, sync::Arc, time::Duration};

use rocketmq_transport::{Peer, RequestDeadline};
use tokio::{task::JoinSet, time::Instant};

use crate::{
    cluster::routes::FailureList,
    error::operation::{OperationError, PeerFailure},
    runtime::{tasks::joined, wait::until},
};

/// What the name servers know together, and which of them could not be asked.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Listing<T> {
    /// The entries that at least one name server has, ordered by name.
    pub entries: Vec<T>,
    /// The name servers without a usable response. Entries that only they have are missing.
    pub failures: Vec<PeerFailure>,
    /// The time until the first usable response.
    pub response_time: Duration,
}

/// The content of a response, or why it cannot be read.
pub(super) type Content<T> = Result<T, Arc<dyn Error + Send + Sync>>;

impl<T: Send + 'static> Listing<T> {
    /// Runs `requests` at the same time. Each response is an entry, in the order of arrival. After the first one that `has_data`, the others get
    /// [`GRACE`], or half of the time that is left.
    pub(super) async fn collect<F>(
        requests: Vec<(Peer, F)>,
        content: &'static str,
        deadline: RequestDeadline,
        has_data: fn(&T) -> bool,
    ) -> Self
    where
        F: Future<Output = Result<Content<T>, OperationError>> + Send + 'static,
    {
        let (began, mut limit) = (Instant::now(), None);
        let mut silent: HashSet<_> = requests.iter().map(|(peer, _)| peer.clone()).collect();
        let mut tasks: JoinSet<_> =
            requests.into_iter().map(|(peer, response)| async move { (response.await, peer) }).collect();
        let (mut entries, mut failures, mut response_time) = (Vec::new(), Vec::new(), None);
        while let Some(Some(ended)) = until(limit, tasks.join_next()).await {
            let Some((response, peer)) = joined(ended) else { continue };
            silent.remove(&peer);
            let unreadable = |reason| OperationError::Unreadable { content, reason };
            match response.and_then(|found| found.map_err(unreadable)) {
                Ok(found) => {
                    let now = Instant::now();
                    response_time.get_or_insert(now - began);
                    if has_data(&found) {
                        limit.get_or_insert(now + GRACE.min(deadline.remaining(now) / 2));
                    }
                    entries.push(found);
                }
                Err(error) => failures.push(PeerFailure::name_server(peer, error)),
            }
        }
        let error = OperationError::Silent { elapsed: began.elapsed() };
        failures.extend(silent.into_iter().map(|peer| PeerFailure::name_server(peer, error.clone())));
        Self { entries, failures, response_time: response_time.unwrap_or_default() }
    }

    /// The entries, for a caller that is not told about the failures. They are logged.
    pub(super) fn into_entries(self) -> Vec<T> {
        if !self.failures.is_empty() {
            let failures = FailureList { name_servers: &self.failures, brokers: &[] };
            tracing::warn!("a listing may be incomplete{failures}");
        }
        self.entries
    }
}

/// How long the other name servers may take after the first one.
const GRACE: Duration = Duration::from_secs(1);
