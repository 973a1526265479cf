//! The limit on the messages that a consumer hands out in a second.
//!
//! This is the generic cell rate algorithm. It lives under the lock of the buffer, so a message waits there: no timeout of a handler runs
//! meanwhile, and a hand-over can drop the message.

use std::{num::NonZeroU32, time::Duration};

use tokio::time::Instant;

#[derive(Clone, Copy, Debug)]
pub(super) struct RateLimiter {
    pub(crate) per_second: NonZeroU32,
    /// From when on the next message may begin.
    pub(crate) due: Instant,
}

impl RateLimiter {
    /// Takes over the messages that the `previous` limiter has not made up for, so that a change gives none away.
    pub(crate) fn new(per_second: NonZeroU32, previous: Option<Self>, now: Instant) -> Self {
        let debt =
            previous.map_or(Duration::ZERO, |it| (it.due - now) * it.per_second.get() / per_second.get());
        Self { per_second, due: now + debt.min(MAX_DEBT) }
    }

    /// Counts a message. One that has not waited for its time, as in a batch, delays the later ones.
    pub(crate) fn count(&mut self, now: Instant) {
        let unused = (now - self.due).saturating_sub(TOLERANCE);
        self.due = (self.due + unused + Duration::from_secs(1) / self.per_second.get()).min(now + MAX_DEBT);
    }
}

/// How much unused time is made up for. Timers are late by up to 16 ms, which would otherwise lower the rate.
const TOLERANCE: Duration = Duration::from_millis(20);
/// The longest wait for one message.
const MAX_DEBT: Duration = Duration::from_secs(10);
