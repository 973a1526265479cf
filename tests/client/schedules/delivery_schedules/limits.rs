//! Checks that a consumer respects the limits that its application sets at run time.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// In messages per second.
    pub(crate) rate: u32,
    pub(crate) concurrency: usize,
    /// How long the limits apply before the consumer's initial settings are restored.
    pub(crate) time: Duration,
}

/// Counts the calls of one handler.
#[derive(Default)]
pub(super) struct LimitWatch {
    /// The limits, and when they were set.
    limits: Option<(Limits, Instant)>,
    calls: u32,
    /// Each running call holds a clone, so the reference count gives the concurrency.
    running: Arc<()>,
}

impl LimitWatch {
    pub(super) fn set(&mut self, limits: Option<Limits>) {
        self.limits = limits.map(|limits| (limits, Instant::now()));
        self.calls = 0;
    }

    /// Counts a call, which runs until the returned value is dropped. Fails if it exceeds a limit.
    pub(super) fn begin(&mut self, may_exceed_rate: bool) -> Result<Arc<()>, String> {
        self.calls += 1;
        let running = Arc::strong_count(&self.running);
        if let Some((limits, since)) = self.limits {
            // A hand-over may borrow up to ten seconds' worth of messages from the rate limit.
            let allowed = limits.rate * (since.elapsed().as_secs() as u32 + 11);
            if running > limits.concurrency || (self.calls > allowed && !may_exceed_rate) {
                return Err(format!(
                    "call {} is one of {running} after {:?} of {limits:?}",
                    self.calls,
                    since.elapsed()
                ));
            }
        }
        Ok(Arc::clone(&self.running))
    }
}
