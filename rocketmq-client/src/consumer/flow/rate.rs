//! The consumer's rate limiter, which uses the generic cell rate algorithm (GCRA).
//!
//! The window consults it under the buffer's lock, so throttled messages wait in the buffer. No handler
//! timeout runs while they wait, and a hand-over can drop them.

use std::{num::NonZeroU32, time::Duration};

use tokio::time::Instant;

#[derive(Clone, Copy, Debug)]
pub(super) struct RateLimiter {
    pub(crate) per_second: NonZeroU32,
    /// The earliest time at which the next message may be delivered.
    pub(crate) due: Instant,
}

impl RateLimiter {
    /// Carries over the debt of the `previous` limiter, so that changing the rate does not allow a burst.
    pub(crate) fn new(per_second: NonZeroU32, previous: Option<Self>, now: Instant) -> Self {
        let debt =
            previous.map_or(Duration::ZERO, |it| (it.due - now) * it.per_second.get() / per_second.get());
        Self { per_second, due: now + debt.min(MAX_DEBT) }
    }

    /// Counts a message. A message delivered early, for example in a batch, delays later messages.
    pub(crate) fn count(&mut self, now: Instant) {
        let unused = (now - self.due).saturating_sub(TOLERANCE);
        self.due = (self.due + unused + Duration::from_secs(1) / self.per_second.get()).min(now + MAX_DEBT);
    }
}

/// How much unused time can be caught up. Timers fire up to 16 ms late, which would otherwise lower the rate.
const TOLERANCE: Duration = Duration::from_millis(20);
/// The longest wait for one message.
const MAX_DEBT: Duration = Duration::from_secs(10);
