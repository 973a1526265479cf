//! Waiting with an optional limit.

use tokio::time::{Instant, timeout_at};

/// Waits for `future`, at most until `limit`. Returns `None` if the limit came first.
pub(crate) async fn until<F: Future>(limit: Option<Instant>, future: F) -> Option<F::Output> {
    match limit {
        Some(limit) => timeout_at(limit, future).await.ok(),
        None => Some(future.await),
    }
}
