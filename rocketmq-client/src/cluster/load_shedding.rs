//! Load shedding: decides when a waiting send gives way to newer sends.
//!
//! Under overload, a strict FIFO queue would serve only sends that are about to expire, and none would be
//! confirmed. A send therefore leaves its wait queue once its response would arrive too late. It rejoins at
//! the back if a recent response shows that it still has a chance, or if no attempt is in flight.
//!
//! The allowed wait, the send's *patience*, follows the measured response time. A fixed share of the timeout
//! would confirm nothing once responses take longer than the rest, and would shed bursts that fast brokers
//! could absorb.

use std::{
    pin::pin,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use rocketmq_transport::RequestDeadline;
use tokio::time::{Instant, sleep, timeout};

/// One producer's response time measurements, in nanoseconds. No value synchronises other memory, and a lost
/// sample is harmless, hence `Relaxed`.
#[derive(Debug, Default)]
pub(crate) struct LoadShedding {
    /// The recent peak of the time from the first byte of a request to its response.
    response_time: AtomicU64,
    /// The duration of the last attempt that got a response.
    last_answered: AtomicU64,
    open_attempts: AtomicU64,
}

impl LoadShedding {
    #[inline]
    pub(crate) fn attempt_began(&self) {
        self.open_attempts.fetch_add(1, Relaxed);
    }

    #[inline]
    pub(crate) fn attempt_ended(&self) {
        self.open_attempts.fetch_sub(1, Relaxed);
    }

    /// Records an attempt that `took` this long, of which `response_time` passed after its first byte.
    #[inline]
    pub(crate) fn record_answer(&self, took: Duration, response_time: Duration) {
        self.last_answered.store(nanos(took), Relaxed);
        let peak = self.response_time.load(Relaxed);
        self.response_time.store(nanos(response_time).max(peak - peak / PEAK_SAMPLES), Relaxed);
    }

    /// Records an attempt that `waited` this long after its first byte without getting a response.
    pub(crate) fn record_no_answer(&self, waited: Duration, budget: Duration) {
        // The true response time is longer than the wait. Doubling reaches it within a few requests.
        self.response_time.fetch_max(nanos(budget.min(2 * waited)), Relaxed);
    }

    /// Awaits the future of `join`, which holds a place in a fair wait queue, and drops it to give way.
    /// Returns `None` at the deadline. Cancel safe.
    pub(crate) async fn wait_in_queue<F: Future>(
        &self,
        deadline: RequestDeadline,
        join: impl Fn() -> F,
    ) -> Option<F::Output> {
        loop {
            if let Some(output) = self.keep_place(deadline, join()).await {
                return Some(output);
            }
            if !self.stand_aside(deadline).await {
                sleep(deadline.remaining(Instant::now())).await;
                return None;
            }
        }
    }

    async fn keep_place<F: Future>(&self, deadline: RequestDeadline, turn: F) -> Option<F::Output> {
        let joined = Instant::now();
        let mut turn = pin!(turn);
        loop {
            // Patience shrinks if responses become slower, so it is read again at intervals.
            let patience = self.patience(deadline.budget(), deadline.remaining(joined));
            let left = patience.checked_sub(joined.elapsed()).filter(|left| !left.is_zero())?;
            if let Ok(output) = timeout(left.min(deadline.budget() / 16), &mut turn).await {
                return Some(output);
            }
        }
    }

    /// Waits after a send has given way. Returns `true` when it may rejoin its wait queue, or `false` when
    /// only [`MIN_MARGIN`] of its time is left. Cancel safe.
    pub(crate) async fn stand_aside(&self, deadline: RequestDeadline) -> bool {
        loop {
            let spare = deadline.remaining(Instant::now()).saturating_sub(MIN_MARGIN);
            if spare.is_zero() {
                return false;
            }
            if nanos(spare) > self.last_answered.load(Relaxed) || self.open_attempts.load(Relaxed) == 0 {
                return true;
            }
            // Poll, so that responses on the fast path need not notify anyone.
            sleep(spare.min(deadline.budget() / 32)).await;
        }
    }

    /// How long a send keeps its place, if it has joined the queue with this much of its `budget` remaining.
    #[inline]
    pub(crate) fn patience(&self, budget: Duration, remaining: Duration) -> Duration {
        let budget = nanos(budget);
        let remaining = nanos(remaining);
        let response_time = self.response_time.load(Relaxed);
        let spare = budget.saturating_sub(response_time);
        let margin = (response_time / 4 + nanos(MIN_MARGIN)).min(spare / 2);
        // If no send seems to have enough time, the newest have the best chance.
        let max_age = (spare - margin).max(budget / 16);
        match max_age.saturating_sub(budget.saturating_sub(remaining)) {
            // The send is already too old. It gives way sooner than newer sends, so that it stays behind
            // them.
            0 => Duration::from_nanos(max_age.min(remaining) / 2),
            left => Duration::from_nanos(left),
        }
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// The peak decays to about a third within this many responses. Bodies differ in size and sockets accept
/// bytes in bursts, so individual response times vary widely.
const PEAK_SAMPLES: u64 = 64;
/// The time reserved before a deadline for timer and scheduling delays. `MIN_REMAINING` in
/// `producer/policy/plan.rs` is derived from it.
pub(crate) const MIN_MARGIN: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, future::pending};

    use tokio::time::sleep_until;

    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const BUDGET: Duration = Duration::from_millis(3_200);

    /// A producer with one attempt in flight, whose last response took this long.
    fn busy(response_time: Duration) -> LoadShedding {
        let shedding = LoadShedding::default();
        shedding.record_answer(response_time, response_time);
        shedding.attempt_began();
        shedding
    }

    #[test]
    fn patience_leaves_time_for_the_response() {
        for (case, response_time, remaining, expected) in [
            ("instant responses", 0, 3_200, 3_150),
            ("time spent before joining counts", 0, 2_200, 2_150),
            ("the margin grows with the response time", 800, 3_200, 2_150),
            ("the margin takes at most half of the spare time", 2_400, 3_200, 400),
            ("no send has enough time", 5_000, 3_200, 200),
            ("an old send gives way before a new one", 2_400, 2_000, 200),
            ("an old send gives way before its deadline", 800, 1_000, 500),
        ] {
            assert_eq!(busy(response_time * MS).patience(BUDGET, remaining * MS), expected * MS, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_send_gives_way_soon_after_responses_slow_down() {
        let shedding = busy(MS);
        let began = Instant::now();
        let slow_down = async {
            sleep(500 * MS).await;
            shedding.record_answer(BUDGET, BUDGET);
        };
        let waiting = shedding.keep_place(RequestDeadline::after(BUDGET), pending::<()>());
        assert_eq!(tokio::join!(waiting, slow_down).0, None);
        assert_eq!(began.elapsed(), 600 * MS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_send_rejoins_only_if_a_response_would_arrive_in_time() {
        let spare = BUDGET - MIN_MARGIN;
        for (response_time, rejoins, waited) in
            [(spare - MS, true, Duration::ZERO), (spare, false, spare), (BUDGET, false, spare)]
        {
            let began = Instant::now();
            assert_eq!(busy(response_time).stand_aside(RequestDeadline::after(BUDGET)).await, rejoins);
            assert_eq!(began.elapsed(), waited);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_send_rejoins_soon_after_the_last_attempt_has_ended() {
        let shedding = busy(BUDGET);
        let began = Instant::now();
        let joins = RefCell::new(Vec::new());
        let waiting = shedding.wait_in_queue(RequestDeadline::after(BUDGET), || {
            joins.borrow_mut().push(began.elapsed());
            sleep_until(began + 450 * MS)
        });
        let end_attempt = async {
            sleep(450 * MS).await;
            shedding.attempt_ended();
        };
        assert_eq!(tokio::join!(waiting, end_attempt).0, Some(()));
        assert_eq!(joins.into_inner(), [Duration::ZERO, 500 * MS]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_send_that_cannot_rejoin_fails_at_its_deadline() {
        let began = Instant::now();
        assert_eq!(busy(BUDGET).wait_in_queue(RequestDeadline::after(BUDGET), pending::<()>).await, None);
        assert_eq!(began.elapsed(), BUDGET);
    }
}
