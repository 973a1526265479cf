//! When a failed message is delivered again, and when it becomes a dead letter.
//!
//! [`RetryPolicy::destination`] decides this for all consumers and all failures: errors, panics, timeouts and
//! explicit retries. Consumers differ only in their defaults, and in how they carry out the decision.

use std::{sync::Arc, time::Duration};

use super::sender::Destination;
use crate::{
    consumer::{delivery::handler::error::FailureAction, settings::check},
    error::build::BuildError,
};

/// The settings for retries that the application has chosen. Each kind of consumer has its own defaults.
#[derive(Clone, Debug)]
pub(crate) struct RetryPolicy {
    pub(crate) max_attempts: Option<u32>,
    /// The delay after every attempt. It replaces `delays`.
    pub(crate) delay: Option<Duration>,
    /// The delay after each attempt. The last one repeats.
    delays: Option<Arc<[Duration]>>,
    /// The upper limit for all delays.
    limit: DelayLimit,
}

/// The longest delay that a kind of consumer can have.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DelayLimit {
    /// The longest of the brokers' default delay levels.
    TwoHours,
    /// Brokers cannot store the end of a longer invisible time (`timerMaxDelaySec`).
    ThreeDays,
}

impl RetryPolicy {
    pub(crate) const fn new(limit: DelayLimit) -> Self {
        Self { max_attempts: None, delay: None, delays: None, limit }
    }

    pub(crate) fn set_delays(&mut self, delays: impl IntoIterator<Item = Duration>) {
        // Take one delay too many, so that `check` rejects an endless iterator.
        self.delays = Some(delays.into_iter().take(MAX_DELAYS + 1).collect());
        self.delay = None;
    }

    pub(crate) fn check(&self) -> Result<(), BuildError> {
        let (range, rule) = match self.limit {
            DelayLimit::TwoHours => (
                Duration::from_millis(1)..=self.max_delay(),
                "must be 1 to 1,024 delays of 1 ms to 2 hours each",
            ),
            DelayLimit::ThreeDays => {
                (Duration::ZERO..=self.max_delay(), "must be 1 to 1,024 delays of at most 3 days each")
            }
        };
        let are_valid = |delays: &Arc<[_]>| {
            (1..=MAX_DELAYS).contains(&delays.len()) && delays.iter().all(|delay| range.contains(delay))
        };
        check(
            "retry_delay",
            self.delay.is_none_or(|delay| range.contains(&delay)),
            "must be 1 ms to 2 hours",
        )?;
        check("retry_delays", self.delays.as_ref().is_none_or(are_valid), rule)?;
        check("max_attempts", self.max_attempts != Some(0), "must be at least 1")
    }

    const fn max_delay(&self) -> Duration {
        Duration::from_secs(match self.limit {
            DelayLimit::TwoHours => 2 * 3_600,
            DelayLimit::ThreeDays => 3 * 24 * 3_600,
        })
    }

    /// Returns the delay for `action` after `attempt` has failed, or `None` if no delay is configured.
    fn delay(&self, action: FailureAction, attempt: u32) -> Option<Duration> {
        let index = usize::try_from(attempt.saturating_sub(1)).unwrap_or(usize::MAX);
        match action {
            FailureAction::RetryAfter(delay) => Some(delay.min(self.max_delay())),
            FailureAction::Retry | FailureAction::DeadLetter => self.delay.or_else(|| {
                self.delays.as_ref().and_then(|delays| delays.get(index).or(delays.last()).copied())
            }),
        }
    }

    /// Decides between a retry and the dead-letter queue after `attempt` has failed.
    pub(crate) fn destination(&self, action: FailureAction, attempt: u32, max_attempts: u32) -> Destination {
        if action == FailureAction::DeadLetter || attempt >= max_attempts {
            Destination::DeadLetters
        } else {
            Destination::Retry { delay: self.delay(action, attempt), max_attempts }
        }
    }
}

const MAX_DELAYS: usize = 1_024;
