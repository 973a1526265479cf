//! Pauses that grow with each failure.

use std::time::Duration;

/// The pause after failure `nth` (from 1): `first`, doubled with each further failure.
pub(crate) fn exponential(first: Duration, nth: u32) -> Duration {
    first.saturating_mul(2u32.saturating_pow(nth.saturating_sub(1)))
}
