//! Exponential backoff, and waits with an optional deadline.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

/// The pause after failure `nth` (from 1): `first`, doubled with each further failure.
pub(crate) fn exponential(first: Duration, nth: u32) -> Duration {
    first.saturating_mul(2u32.saturating_pow(nth.saturating_sub(1)))
}

/// Capped [`exponential`] backoff for consecutive failures.
#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    pub(crate) const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, failures: 0 }
    }

    /// The pause after another failure.
    pub(crate) fn next(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        exponential(self.first, self.failures).min(self.max)
    }

    pub(crate) const fn reset(&mut self) {
        self.failures = 0;
    }

    /// Whether the next pause is the longest.
    pub(crate) fn is_at_max(&self) -> bool {
        self.clone().next() == self.max
    }
}

/// Waits for `future`, at most until `limit`. Returns `None` if the limit came first.
pub(crate) async fn until<F: Future>(limit: Option<Instant>, future: F) -> Option<F::Output> {
    match limit {
        Some(limit) => timeout_at(limit, future).await.ok(),
        None => Some(future.await),
    }
}
