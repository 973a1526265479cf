//! Measures how long a runtime has been stalled, because code blocked it or its process was not scheduled.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use crate::core::sync::Mutex;

/// Measures a task's stalls while requests depend on it. A stall is the time by which the task checks in
/// late. Any thread can observe a stall that is still in progress.
///
/// A task that [runs](Self::run) the meter checks in every [`INTERVAL`], so a stall appears up to that much
/// shorter than it was. Without requests, no timer is set.
#[derive(Debug, Default)]
pub(crate) struct StallMeter {
    /// Whether a check is due, for requests to read without the lock. `Relaxed`, because it is only written
    /// under the lock, and the lock of `is_needed` orders it with new requests.
    is_watching: AtomicBool,
    began: Notify,
    checks: Mutex<Checks>,
}

#[derive(Debug, Default)]
struct Checks {
    /// When the task should check in next.
    due: Option<Instant>,
    /// The last [`MAX_STALLS`] completed stalls, oldest first.
    stalls: VecDeque<Range<Instant>>,
}

impl StallMeter {
    /// Starts watching, because a request depends on the task from `now` on.
    #[inline]
    pub(crate) fn watch(&self, now: Instant) {
        if !self.is_watching.load(Relaxed) {
            self.begin(now);
        }
    }

    #[cold]
    fn begin(&self, now: Instant) {
        self.check_in(now, Some(now));
        self.began.notify_one();
    }

    /// After each call to [`watch`](Self::watch), checks in periodically while `is_needed` returns `true`.
    /// Call [`rest`](Self::rest) after dropping this future.
    ///
    /// If `is_needed` looks for requests, it must take a lock that each of them has taken before its `watch`.
    pub(crate) async fn run(&self, is_needed: impl Fn() -> bool) -> ! {
        loop {
            self.began.notified().await;
            let now = Instant::now();
            self.check_in(now, Some(now + INTERVAL));
            sleep_until(now + INTERVAL).await;
            let now = Instant::now();
            // Stop watching before calling `is_needed`, so that a concurrent new request is either seen below
            // or restarts the watch itself.
            self.rest(now);
            if is_needed() {
                self.watch(now);
            }
        }
    }

    /// Stops watching until the next request.
    pub(crate) fn rest(&self, now: Instant) {
        self.check_in(now, None);
    }

    /// When the task should check in next. `None` while nothing is expected of it.
    pub(super) fn due(&self) -> Option<Instant> {
        self.checks.lock().due
    }

    fn check_in(&self, now: Instant, next: Option<Instant>) {
        let mut checks = self.checks.lock();
        if let Some(stall) = checks.stall_until(now) {
            if checks.stalls.len() == MAX_STALLS {
                checks.stalls.pop_front();
            }
            checks.stalls.push_back(stall);
        }
        checks.due = next;
        self.is_watching.store(next.is_some(), Relaxed);
    }

    /// How long the task was stalled during `period`. `None` if that is less than [`MIN_STALL`].
    pub(crate) fn stalled_during(&self, period: &Range<Instant>) -> Option<Duration> {
        let checks = self.checks.lock();
        let stalls = checks.stalls.iter().cloned().chain(checks.stall_until(period.end));
        let overlap = |stall: Range<Instant>| {
            stall.end.min(period.end).saturating_duration_since(stall.start.max(period.start))
        };
        Some(stalls.map(overlap).sum()).filter(|stalled| *stalled >= MIN_STALL)
    }
}

impl Checks {
    /// The stall that lasts until `now`, if the task is late by then.
    fn stall_until(&self, now: Instant) -> Option<Range<Instant>> {
        let due = self.due?;
        (now.saturating_duration_since(due) >= MIN_STALL).then_some(due..now)
    }
}

const INTERVAL: Duration = Duration::from_millis(50);
/// Shorter delays are usual on a busy machine.
const MIN_STALL: Duration = Duration::from_millis(50);
/// Enough for 3 s of the shortest stalls.
const MAX_STALLS: usize = 32;

#[cfg(all(test, not(rocketmq_loom)))]
mod tests {
    use std::cell::Cell;

    use tokio::time::timeout;

    use super::*;

    #[test]
    fn a_period_has_its_part_of_each_stall_and_of_the_one_that_lasts() {
        let meter = StallMeter::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        for (from, to) in [(0, 300), (400, 449), (1_000, 1_200)] {
            meter.watch(at(from));
            meter.rest(at(to));
        }
        meter.watch(at(2_000));
        meter.watch(at(2_100));
        for (from, to, expected) in
            [(0, 2_000, Some(500)), (100, 1_100, Some(300)), (260, 1_000, None), (1_500, 2_700, Some(700))]
        {
            assert_eq!(meter.stalled_during(&(at(from)..at(to))), expected.map(Duration::from_millis));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_task_checks_in_only_while_it_is_needed() {
        let meter = StallMeter::default();
        let checks = Cell::new(0);
        let start = Instant::now();
        let is_needed = || checks.replace(checks.get() + 1) < 2;
        for expected in [0, 3] {
            timeout(Duration::from_hours(1), meter.run(is_needed)).await.unwrap_err();
            assert_eq!((checks.get(), meter.stalled_during(&(start..Instant::now()))), (expected, None));
            meter.watch(Instant::now());
        }
    }
}
