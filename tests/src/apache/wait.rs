//! Waits for the state of other processes by polling.

use std::{
    thread,
    time::{Duration, Instant},
};

use super::error::HarnessError;

/// The result of a check that has not succeeded.
pub(crate) enum CheckFailed {
    /// The check may still succeed. Contains a description of the current state.
    NotYet(String),
    /// The check cannot succeed any more.
    Final(HarnessError),
}

impl From<String> for CheckFailed {
    fn from(state: String) -> Self {
        Self::NotYet(state)
    }
}

impl From<HarnessError> for CheckFailed {
    fn from(error: HarnessError) -> Self {
        Self::Final(error)
    }
}

/// Blocks, calling `check` until it succeeds or `limit` has passed. An error from `check` describes the
/// current state.
///
/// # Errors
///
/// [`HarnessError::NotInTime`] with the last state.
pub fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut check: impl FnMut() -> Result<T, String>,
) -> Result<T, HarnessError> {
    wait_until(|| what.to_owned(), limit, || Ok(check()?))
}

/// Like [`wait_for`], but the check can also fail permanently.
pub(crate) fn wait_until<T>(
    what: impl FnOnce() -> String,
    limit: Duration,
    mut check: impl FnMut() -> Result<T, CheckFailed>,
) -> Result<T, HarnessError> {
    let started = Instant::now();
    loop {
        match check() {
            Ok(found) => return Ok(found),
            Err(CheckFailed::Final(error)) => return Err(error),
            Err(CheckFailed::NotYet(state)) if started.elapsed() >= limit => {
                return Err(HarnessError::NotInTime { what: what(), limit, state });
            }
            Err(CheckFailed::NotYet(_)) => thread::sleep(PAUSE),
        }
    }
}

const PAUSE: Duration = Duration::from_millis(100);
