//! Rate limit of repeated log lines: the first few are written, the others counted.

use std::{
    collections::HashMap,
    fmt,
    hash::{BuildHasherDefault, DefaultHasher, Hash},
    mem,
    time::Duration,
};

use tokio::time::Instant;

use crate::core::sync::{Mutex, MutexGuard};

/// Limits how many log lines similar events produce.
///
/// Events are similar if they have the same key. The first [`LINES`](Self::LINES) within a [`WINDOW`](Self::WINDOW) are written. The
/// others are suppressed: they are counted, and the latest is kept as a sample, until [`take_due`](Self::take_due) returns them after the
/// end of the window. As long as events go on, all are suppressed, and each window is twice as long as the one before, up to
/// [`MAX_WINDOW`](Self::MAX_WINDOW). After a window without events, the next one is written. They count as new after `MAX_WINDOW` without
/// any. Each event is either written or counted, exactly once.
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// use rocketmq_transport::{LogDecision, LogThrottle};
/// use tokio::time::Instant;
///
/// let throttle = LogThrottle::new();
/// let now = Instant::now();
/// let decisions = (0..1_000).map(|event| throttle.record("timeout", event, now));
/// let written = decisions.filter(|decision| matches!(decision, LogDecision::Write(_))).count();
/// assert_eq!(written, LogThrottle::<&str, i32>::LINES);
///
/// let (suppressed, next) = throttle.take_due(now + LogThrottle::<&str, i32>::WINDOW);
/// assert_eq!((suppressed[0].count, suppressed[0].sample, next), (997, 999, None));
/// # }
/// ```
pub struct LogThrottle<K, S> {
    first_window: Duration,
    windows: Mutex<Windows<K, S>>,
}

struct Windows<K, S> {
    /// With a fixed hash, windows that end together are logged in the same order in each run.
    by_key: HashMap<K, Window<S>, BuildHasherDefault<DefaultHasher>>,
    /// The number of windows at which expired ones without suppressed events are removed.
    trim_at: usize,
}

struct Window<S> {
    ends: Instant,
    length: Duration,
    written: usize,
    suppressed: u64,
    sample: Option<S>,
}

/// Whether an event gets a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogDecision<S> {
    /// Write a line for this event.
    Write(S),
    /// Write none; the event is counted.
    Suppress {
        /// Set for the first suppressed event of a window: when to call [`LogThrottle::take_due`].
        report_at: Option<Instant>,
    },
}

/// Events of one window that got no line of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Suppressed<K, S> {
    /// The key they share.
    pub key: K,
    /// Their number.
    pub count: u64,
    /// The latest of them.
    pub sample: S,
}

impl<S> Window<S> {
    const fn new(ends: Instant, length: Duration, written: usize) -> Self {
        Self { ends, length, written, suppressed: 0, sample: None }
    }
}

impl<K: Clone + Eq + Hash, S> LogThrottle<K, S> {
    /// The number of lines written per key before others are suppressed.
    pub const LINES: usize = 3;
    /// The length of the first window.
    pub const WINDOW: Duration = Duration::from_secs(1);
    /// The maximum length of a window.
    pub const MAX_WINDOW: Duration = Duration::from_secs(32);

    /// A throttle without any events.
    #[must_use]
    pub fn new() -> Self {
        let windows = Mutex::new(Windows { by_key: HashMap::default(), trim_at: MIN_WINDOWS });
        Self { first_window: Self::WINDOW, windows }
    }

    /// A throttle whose windows all have the length [`MAX_WINDOW`](Self::MAX_WINDOW). It also folds events that recur only once in a few
    /// seconds.
    #[must_use]
    pub fn with_max_window() -> Self {
        Self { first_window: Self::MAX_WINDOW, ..Self::new() }
    }

    /// Records an event that happened at `now`.
    pub fn record(&self, key: K, sample: S, now: Instant) -> LogDecision<S> {
        // Keys and samples are dropped after the lock is released.
        let _expired;
        let mut windows = self.windows();
        _expired = windows.trim(now);
        let fresh = || Window::new(now + self.first_window, self.first_window, 0);
        let recurs = |last: &Window<S>| last.length > Self::WINDOW && now < last.ends + Self::MAX_WINDOW;
        let window = windows.by_key.entry(key).or_insert_with(fresh);
        // A window with suppressed events stays until `take_due` has returned them.
        if window.ends <= now && window.suppressed == 0 {
            *window = match recurs(window) {
                true => Window::new(now + window.length, window.length, Self::LINES - 1),
                false => fresh(),
            };
        }
        if window.written < Self::LINES {
            window.written += 1;
            return LogDecision::Write(sample);
        }
        window.suppressed += 1;
        let replaced = window.sample.replace(sample);
        let report_at = (window.suppressed == 1).then_some(window.ends);
        drop(windows);
        drop(replaced);
        LogDecision::Suppress { report_at }
    }

    /// Takes the suppressed events of the windows that have ended at `now`. Also returns when the next window with
    /// suppressed events ends.
    pub fn take_due(&self, now: Instant) -> (Vec<Suppressed<K, S>>, Option<Instant>) {
        let mut windows = self.windows();
        let is_due = |_: &K, window: &mut Window<S>| window.ends <= now && window.suppressed > 0;
        let ended = Vec::from_iter(windows.by_key.extract_if(is_due));
        for (key, window) in &ended {
            let length = Self::MAX_WINDOW.min(2 * window.length);
            windows.by_key.insert(key.clone(), Window::new(now + length, length, Self::LINES));
        }
        let next =
            windows.by_key.values().filter(|window| window.suppressed > 0).map(|window| window.ends).min();
        drop(windows);
        (ended.into_iter().filter_map(suppressed).collect(), next)
    }

    /// Takes all suppressed events, for the shutdown of the log's owner.
    pub fn take_all(&self) -> Vec<Suppressed<K, S>> {
        let windows = mem::take(&mut self.windows().by_key);
        windows.into_iter().filter_map(suppressed).collect()
    }

    fn windows(&self) -> MutexGuard<'_, Windows<K, S>> {
        self.windows.lock()
    }
}

impl<K: Eq + Hash, S> Windows<K, S> {
    /// Removes expired windows without suppressed events once there are many windows.
    fn trim(&mut self, now: Instant) -> Vec<(K, Window<S>)> {
        if self.by_key.len() < self.trim_at {
            return Vec::new();
        }
        let expired =
            self.by_key.extract_if(|_, window| window.ends <= now && window.suppressed == 0).collect();
        self.trim_at = MIN_WINDOWS.max(2 * self.by_key.len());
        expired
    }
}

fn suppressed<K, S>((key, window): (K, Window<S>)) -> Option<Suppressed<K, S>> {
    Some(Suppressed { key, count: window.suppressed, sample: window.sample? })
}

/// The least number of windows at which expired ones are removed, so that the cost is spread over many events.
const MIN_WINDOWS: usize = 64;

/// Omits keys and samples: formatting them would run foreign code under the lock.
impl<K, S> fmt::Debug for LogThrottle<K, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogThrottle").finish_non_exhaustive()
    }
}

impl<K: Clone + Eq + Hash, S> Default for LogThrottle<K, S> {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_event_is_written_or_counted_once_over_many_windows() {
        let throttle = LogThrottle::new();
        let start = Instant::now();
        let (mut written, mut suppressed) = (0, 0);
        for event in 0..100_000u64 {
            let now = start + Duration::from_micros(event * 50);
            if let LogDecision::Write(_) = throttle.record(event % 2, event, now) {
                written += 1;
            }
            if event % 1_000 == 0 {
                suppressed += throttle.take_due(now).0.iter().map(|suppressed| suppressed.count).sum::<u64>();
            }
        }
        suppressed += throttle.take_all().iter().map(|suppressed| suppressed.count).sum::<u64>();
        assert_eq!(written + suppressed, 100_000);
        assert!(written <= 2 * 6 * 3, "two keys, five seconds and a bit: {written}");
    }

    #[test]
    fn a_window_without_suppressed_events_is_replaced_by_the_next() {
        let throttle = LogThrottle::new();
        let start = Instant::now();
        for second in 0..10 {
            let now = start + Duration::from_secs(second);
            assert_eq!(throttle.record((), second, now), LogDecision::Write(second));
            assert_eq!(throttle.take_due(now), (Vec::new(), None));
        }
    }

    #[test]
    fn an_outage_of_an_hour_writes_a_line_every_half_minute() {
        let throttle = LogThrottle::new();
        let start = Instant::now();
        let (mut lines, mut counted) = (Vec::new(), 0);
        for second in 0..3_600 {
            let now = start + Duration::from_secs(second);
            for suppressed in throttle.take_due(now).0 {
                lines.push(second);
                counted += suppressed.count;
            }
            for event in 0..10 {
                if let LogDecision::Write(_) = throttle.record((), event, now) {
                    lines.push(second);
                    counted += 1;
                }
            }
        }
        assert_eq!(lines[..10], [0, 0, 0, 1, 3, 7, 15, 31, 63, 95]);
        assert!(lines.len() < 120, "{lines:?}");
        assert_eq!(counted + throttle.take_all()[0].count, 36_000);
    }

    #[test]
    fn the_first_event_after_a_quiet_window_is_written() {
        let throttle = LogThrottle::new();
        let start = Instant::now();
        let decisions = Vec::from_iter((0..4).map(|event| throttle.record((), event, start)));
        assert!(matches!(decisions[3], LogDecision::Suppress { report_at: Some(_) }));
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(throttle.take_due(at(1)).0[0].count, 1);
        assert_eq!(throttle.record((), 4, at(6)), LogDecision::Write(4));
        assert_eq!(throttle.record((), 5, at(6)), LogDecision::Suppress { report_at: Some(at(8)) });
        assert_eq!(throttle.take_due(at(8)).0[0].count, 1);
        for event in 6..9 {
            assert_eq!(throttle.record((), event, at(60)), LogDecision::Write(event), "they count as new");
        }
    }

    #[test]
    fn windows_of_keys_that_never_recur_are_removed() {
        let throttle = LogThrottle::new();
        let start = Instant::now();
        for key in 0..100_000 {
            let now = start + Duration::from_millis(100 * key);
            assert_eq!(throttle.record(key, (), now), LogDecision::Write(()));
        }
        assert!(throttle.windows().by_key.len() <= MIN_WINDOWS);
    }

    #[test]
    fn the_first_suppressed_event_says_when_to_report() {
        let throttle = LogThrottle::new();
        let start = Instant::now();
        for event in 0..3 {
            assert_eq!(throttle.record((), event, start), LogDecision::Write(event));
        }
        let due = start + Duration::from_secs(1);
        assert_eq!(throttle.record((), 3, start), LogDecision::Suppress { report_at: Some(due) });
        assert_eq!(throttle.record((), 4, start), LogDecision::Suppress { report_at: None });
        assert_eq!(throttle.take_due(start), (Vec::new(), Some(due)));
        assert_eq!(throttle.take_due(due), (vec![Suppressed { key: (), count: 2, sample: 4 }], None));
    }
}
