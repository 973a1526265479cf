//! Jitter for backoff delays.

use std::time::Duration;

/// Returns a random duration from half of `longest` to `longest`, so that clients that failed together do not
/// retry together.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use rocketmq_transport::with_jitter;
///
/// let pause = with_jitter(Duration::from_secs(2));
/// assert!(pause >= Duration::from_secs(1) && pause <= Duration::from_secs(2));
/// ```
#[must_use]
pub fn with_jitter(longest: Duration) -> Duration {
    let half = longest / 2;
    half.saturating_add(half.mul_f64(fastrand::f64())).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_at_least_half_of_its_limit_and_never_overflows() {
        for longest in [Duration::ZERO, Duration::from_nanos(1), Duration::from_secs(30), Duration::MAX] {
            let pause = with_jitter(longest);
            assert!(pause >= longest / 2 && pause <= longest, "{pause:?} of {longest:?}");
        }
    }
}
