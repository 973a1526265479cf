//! Load shedding: decides when a waiting send gives way to newer sends.
//!
//! Under overload, a strict FIFO queue would serve only sends that are about to expire, and none would be
//! confirmed. A send therefore moves to the back of its wait queue once its response would arrive too late.
//! It fails only at its deadline, so it is still sent if the queue empties in time. It rejoins a write queue
//! at once, and the queue for a permit or a processor only while the latest response would be in time for it
//! (`send/wait_queues.rs`).
//!
//! The allowed wait, the send's *patience*, follows the measured response time. A fixed share of the timeout
//! would confirm nothing once responses take longer than the rest, and would shed bursts that fast brokers
//! could absorb.

use std::time::Duration;

use crate::cluster::brokers::response_time::nanos;

/// How long a send keeps its place in a wait queue that it joins now. The send had `budget` when it
/// began, and has `remaining` left. Its response is expected to take `response_time` nanoseconds.
#[inline]
pub(crate) fn patience(response_time: u64, budget: Duration, remaining: Duration) -> Duration {
    let budget = nanos(budget);
    let spare = budget.saturating_sub(response_time);
    let margin = (response_time / 4 + MIN_MARGIN).min(budget / 10).min(spare / 2);
    // The lower bound lets the newest sends through if none seems to have enough time. The upper bound
    // leaves time for a response that is slower than the latest.
    let max_age = (spare - margin).clamp(budget / 16, budget / 5 * 4);
    match max_age.saturating_sub(budget.saturating_sub(nanos(remaining))) {
        // The send is already too old. It gives way sooner than newer sends, so that it stays behind
        // them.
        0 => Duration::from_nanos(max_age / 4),
        left => Duration::from_nanos(left),
    }
}

/// The nanoseconds that are reserved before a deadline for timer and scheduling delays.
const MIN_MARGIN: u64 = 50_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patience_leaves_time_for_the_response() {
        let ms = Duration::from_millis;
        for (case, response_time, budget, remaining, expected) in [
            ("instant responses", 0, 3_200, 3_200, 2_560),
            ("time spent before joining counts", 0, 3_200, 2_200, 1_560),
            ("the margin grows with the response time", 800, 3_200, 3_200, 2_150),
            ("the margin takes at most a tenth of the budget", 20, 100, 100, 70),
            ("the margin takes at most half of the spare time", 2_700, 3_200, 3_200, 250),
            ("no send has enough time", 5_000, 3_200, 3_200, 200),
            ("an old send gives way before a new one", 5_000, 3_200, 2_000, 50),
        ] {
            assert_eq!(patience(nanos(ms(response_time)), ms(budget), ms(remaining)), ms(expected), "{case}");
        }
    }
}
