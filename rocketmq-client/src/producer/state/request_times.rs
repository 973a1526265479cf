//! How long the requests with submitted messages take, and what follows for those that wait. Time is an argument.

use std::time::Duration;

use tokio::time::Instant;

/// The durations of the latest confirmed requests. Requests that overlap are one round.
#[derive(Debug, Default)]
pub(super) struct RequestTimes {
    last: Duration,
    /// That of the last request in the round before.
    previous: Duration,
    /// When the first request of the current round ended.
    round_ended: Option<Instant>,
}

impl RequestTimes {
    /// Records a request that `took` the time until `now`.
    pub(super) fn record(&mut self, took: Duration, now: Instant) {
        if self.round_ended.is_none_or(|ended| ended + took <= now) {
            self.previous = self.last;
            self.round_ended = Some(now);
        }
        self.last = took;
    }

    /// The time that the next request will need at least. A single slow round may have been a pause of the broker, which is over.
    pub(super) fn expected(&self) -> Duration {
        self.last.min(self.previous)
    }

    /// For how long a batch with keys gathers messages at least. Its queue has one request in flight, so it only keeps up
    /// with a slow broker if each batch has the messages of more than one request's time.
    pub(super) fn ordered_span(&self, timeout: Duration) -> Duration {
        (2 * self.last).min(timeout / 2)
    }

    /// Whether a message that waits for one request would lack the time for its own.
    pub(super) fn is_too_slow_to_queue(&self, timeout: Duration) -> bool {
        self.last >= timeout / 2
    }
}
