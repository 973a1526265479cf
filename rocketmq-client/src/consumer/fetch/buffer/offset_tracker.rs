//! Tracks which of the offsets pulled since a queue's last seek are unfinished. A message has *begun* once a
//! receiver has taken it from the buffer.
//!
//! **Invariant:** an offset is unfinished from its arrival until it is finished, in whatever order messages
//! are processed. A failed or dropped message stays unfinished. Otherwise an offset is removed only if it is
//! unreadable or will be pulled again.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use super::offset_set::OffsetSet;

#[derive(Debug)]
pub(crate) struct OffsetTracker {
    unfinished: OffsetSet,
    unacked: u64,
    /// The offset after the highest message that has begun. It starts at `i64::MIN`, so that no offset is
    /// below it.
    begun_to: i64,
    /// The same for finished messages.
    finished_to: i64,
    /// Sampled delivery times. Messages from each offset on began at the paired time, to within
    /// [`TIME_RESOLUTION`].
    begin_times: VecDeque<(i64, Instant)>,
    /// The earliest time for the next entry of `begin_times`. `None` before the first entry.
    next_begin_time: Option<Instant>,
    /// The lowest offset that the application dropped and that will not be redelivered.
    dropped: Option<i64>,
}

/// The first message of a queue that has begun and is unfinished.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstUnfinished {
    pub(crate) offset: i64,
    /// Approximately when the message began.
    pub(crate) began: Instant,
    pub(crate) is_dropped: bool,
}

impl OffsetTracker {
    pub(super) fn new() -> Self {
        Self {
            unfinished: OffsetSet::default(),
            unacked: 0,
            begun_to: i64::MIN,
            finished_to: i64::MIN,
            begin_times: VecDeque::new(),
            next_begin_time: None,
            dropped: None,
        }
    }

    /// Records that an entry has arrived in the buffer.
    pub(super) fn insert(&mut self, offset: i64) {
        self.unfinished.insert(offset);
    }

    /// Forgets an entry that is not delivered, because it is an error or will be pulled again.
    pub(super) fn remove(&mut self, offset: i64) {
        self.unfinished.remove(offset);
    }

    /// Forgets the entries from `offset` on, none of which is in progress or finished. They will be pulled
    /// again.
    pub(super) fn truncate(&mut self, offset: i64) {
        self.unfinished.truncate(offset);
        self.begun_to = self.begun_to.min(offset);
    }

    /// Records that a message has left the buffer.
    pub(super) fn begin(&mut self, offset: i64, now: Instant) {
        self.unacked += 1;
        if offset < self.begun_to {
            // The message is a retry or was overtaken, so an existing sample covers its offset.
            return;
        }
        self.begun_to = offset.saturating_add(1);
        if self.next_begin_time.is_none_or(|due| now >= due) {
            self.add_begin_time(offset, now);
        }
    }

    fn add_begin_time(&mut self, offset: i64, now: Instant) {
        // A sample is obsolete once the next sample also covers the first unfinished message.
        let first = self.unfinished.first();
        while self.begin_times.get(1).is_some_and(|(from, _)| Some(*from) <= first) {
            self.begin_times.pop_front();
        }
        if self.begin_times.len() < MAX_BEGIN_TIMES {
            self.begin_times.push_back((offset, now));
            self.next_begin_time = Some(now + TIME_RESOLUTION);
        }
    }

    /// Records that a delivered message is finished.
    pub(super) fn finish(&mut self, offset: i64) {
        self.unfinished.remove(offset);
        self.unacked -= 1;
        self.finished_to = self.finished_to.max(offset.saturating_add(1));
    }

    /// Records that a delivered message was returned for redelivery.
    pub(super) const fn repeat(&mut self) {
        self.unacked -= 1;
    }

    /// Records that a delivered message was dropped without an outcome.
    pub(super) fn abandon(&mut self, offset: i64) {
        self.dropped = Some(self.dropped.map_or(offset, |first| first.min(offset)));
    }

    /// Frees unused memory.
    pub(super) fn shrink(&mut self) {
        self.begin_times.shrink_to_fit();
    }

    pub(crate) const fn unfinished(&self) -> &OffsetSet {
        &self.unfinished
    }

    /// The number of messages that are in progress, or were dropped.
    pub(crate) const fn unacked(&self) -> u64 {
        self.unacked
    }

    /// The offset after the highest message that has begun.
    pub(super) const fn begun_to(&self) -> i64 {
        self.begun_to
    }

    /// The offset after the highest message that has finished.
    pub(super) const fn finished_to(&self) -> i64 {
        self.finished_to
    }

    /// The number of offsets after `offset` that have begun.
    pub(crate) fn begun_after(&self, offset: i64) -> u64 {
        self.begun_to.saturating_sub(offset).saturating_sub(1).try_into().unwrap_or(0)
    }

    pub(crate) fn first_unfinished(&self) -> Option<FirstUnfinished> {
        let offset = self.unfinished.first()?;
        if offset >= self.begun_to {
            return None;
        }
        let covering = self.begin_times.iter().rfind(|(from, _)| *from <= offset);
        // A message with a deferred key is pulled again, so its offset can precede all samples.
        let &(_, began) = covering.or(self.begin_times.front())?;
        Some(FirstUnfinished { offset, began, is_dropped: self.dropped == Some(offset) })
    }
}

/// The minimum time between samples of delivery times. Sampling avoids storing a timestamp per message.
const TIME_RESOLUTION: Duration = Duration::from_secs(1);
const MAX_BEGIN_TIMES: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_unfinished_until_it_is_finished_or_forgotten() {
        type Step = fn(&mut OffsetTracker, Instant);
        let mut tracker = OffsetTracker::new();
        let start = Instant::now();
        // One step per second. Expected after each: the unfinished count, the unacked count, and the first
        // unfinished message as (offset, second of delivery, whether it was dropped).
        let steps: [(Step, _); 11] = [
            (|it, _| (10..16).for_each(|offset| it.insert(offset)), (6, 0, None)),
            (|it, now| it.begin(10, now), (6, 1, Some((10, 1, false)))),
            (|it, now| it.begin(11, now), (6, 2, Some((10, 1, false)))),
            (|it, now| it.begin(12, now), (6, 3, Some((10, 1, false)))),
            (|it, _| it.finish(12), (5, 2, Some((10, 1, false)))),
            (|it, _| it.repeat(), (5, 1, Some((10, 1, false)))),
            (|it, now| it.begin(10, now), (5, 2, Some((10, 1, false)))),
            (|it, _| it.abandon(11), (5, 2, Some((10, 1, false)))),
            (|it, _| it.finish(10), (4, 1, Some((11, 2, true)))),
            (|it, _| it.truncate(14), (2, 1, Some((11, 2, true)))),
            (|it, _| it.remove(13), (1, 1, Some((11, 2, true)))),
        ];
        for (second, (step, expected)) in (0..).zip(steps) {
            step(&mut tracker, start + Duration::from_secs(second));
            let first = tracker.first_unfinished();
            let first = first.map(|it| (it.offset, (it.began - start).as_secs(), it.is_dropped));
            assert_eq!((tracker.unfinished().len(), tracker.unacked(), first), expected, "second {second}");
        }
        assert_eq!((tracker.begun_to(), tracker.finished_to(), tracker.begun_after(10)), (13, 13, 2));
    }

    #[test]
    fn the_begin_times_are_bounded_whether_or_not_messages_finish() {
        for (per_second, finishes, kept) in [(1, true, 2), (1, false, MAX_BEGIN_TIMES), (100, false, 20)] {
            let mut tracker = OffsetTracker::new();
            let start = Instant::now();
            for number in 0..2_000 {
                tracker.insert(number.into());
                tracker.begin(number.into(), start + TIME_RESOLUTION * number / per_second);
                if finishes {
                    tracker.finish(number.into());
                }
            }
            assert_eq!(tracker.begin_times.len(), kept);
        }
    }
}
