//! Deciding from the reports of a member whether it has followed the reset of one queue.
//!
//! The committed offset proves nothing: a broker reports a pending reset as committed, and a fast member is
//! soon back at its old offset.

use std::time::Duration;

use crate::protocol::{
    admin::{group_progress::QueueStats, running_info::RunningInfo},
    json::QueueName,
};

/// What a member reports about a queue that it holds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    /// The offset that it would commit. -1 if it has none.
    pub(super) offset: i64,
    has_unfinished: bool,
    /// When it last processed a message or took the queue, by its own clock.
    consumed_ms: i64,
    is_dropped: bool,
    reports_resets: bool,
    /// The offset and the age of the last reset that it has followed.
    followed: Option<(i64, Duration)>,
}

impl Sample {
    /// `None` if the member does not have `queue`.
    pub(super) fn of(info: &RunningInfo, queue: &QueueName) -> Option<Self> {
        info.mq_table.0.get(queue).map(|progress| Self {
            offset: progress.commit_offset,
            has_unfinished: progress.cached_msg_count > 0,
            consumed_ms: progress.last_consume_timestamp,
            is_dropped: progress.dropped,
            reports_resets: info.reports_resets(),
            followed: info.followed_reset(queue),
        })
    }

    pub(super) fn is_owned(&self) -> bool {
        !self.is_dropped
    }

    fn has_consumed_since(&self, earlier: &Self) -> bool {
        self.consumed_ms > earlier.consumed_ms.saturating_add(CLOCK_JITTER_MS)
    }
}

/// The conclusion about one queue of one member, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Conclusion {
    Followed,
    Inconclusive,
    NotFollowed,
}

/// What has been seen of one queue at one member.
#[derive(Debug)]
pub(super) struct Evidence {
    to: i64,
    /// The lowest offset at which a member may say that it has followed.
    lowest: i64,
    /// The offset before the reset.
    old: i64,
    /// The highest offset so far.
    highest: i64,
    /// `None` if the member has taken the queue after the reset.
    before: Option<Sample>,
    /// `None` while the member does not own the queue.
    last: Option<Sample>,
    was_released: bool,
    has_followed: bool,
}

impl Evidence {
    /// For a reset from `old` to `to`. The offset in `before` takes the place of `old`.
    pub(super) fn new(old: i64, to: i64, before: Option<Sample>) -> Self {
        let old = before.map(|it| it.offset).filter(|offset| *offset >= 0).unwrap_or(old);
        Self {
            to,
            lowest: to,
            old,
            highest: old,
            before,
            last: before,
            was_released: false,
            has_followed: false,
        }
    }

    /// For a reset to a time. An old broker names the nearest message, which may be the one before the
    /// target. A member that may not read as the tools group cannot correct that.
    pub(super) const fn by_time(mut self) -> Self {
        self.lowest = self.to.saturating_sub(1);
        self
    }

    /// Adds a report that has arrived `elapsed` after the reset began. `stats` were read after the report.
    pub(super) fn observe(&mut self, sample: Option<Sample>, stats: Option<QueueStats>, elapsed: Duration) {
        self.last = sample.filter(Sample::is_owned);
        let Some(sample) = self.last else {
            self.was_released = true;
            return;
        };
        let is_reported = sample
            .followed
            .is_some_and(|(offset, age)| (self.lowest..=self.to).contains(&offset) && age <= elapsed);
        let has_moved = if self.repeats_nothing() {
            sample.offset >= self.to
        } else {
            (self.to..self.highest).contains(&sample.offset) || self.has_restarted(&sample, stats)
        };
        self.has_followed |= is_reported || has_moved;
        self.highest = self.highest.max(sample.offset);
    }

    pub(super) fn has_followed(&self) -> bool {
        self.has_followed
    }

    pub(super) fn is_owned(&self) -> bool {
        self.last.is_some()
    }

    /// The conclusion once the time is up. `stats` are the broker's latest offsets.
    pub(super) fn conclusion(&self, stats: Option<QueueStats>) -> Conclusion {
        if self.has_followed {
            return Conclusion::Followed;
        }
        // A broker ignores commits while a reset is pending.
        let is_pending = self.old != self.to && stats.is_some_and(|it| it.consumer_offset == self.to);
        if is_pending || !self.is_owned() || self.is_behind() {
            Conclusion::NotFollowed
        } else {
            Conclusion::Inconclusive
        }
    }

    /// Whether the reset can be reissued without replaying messages twice. That is only certain for a member
    /// that reports its resets: Java waits 10 s before it applies a reset, and would then apply every
    /// reissued one too.
    pub(super) fn is_missed(&self) -> bool {
        self.last.is_some_and(|last| last.reports_resets) && self.is_behind()
    }

    /// Whether the member owns the queue and has certainly not followed so far.
    fn is_behind(&self) -> bool {
        let Some(last) = self.last else { return false };
        if self.has_followed {
            return false;
        }
        if self.repeats_nothing() {
            // The member has not reached the new offset yet.
            return true;
        }
        // A new owner may have begun at the new offset, and caught up.
        let Some(before) = self.before else { return false };
        let would_report = last.reports_resets && !self.was_released;
        would_report || !last.has_consumed_since(&before)
    }

    /// Whether the reset redelivers nothing. A reset to the current offset can still redeliver finished
    /// messages that follow an unfinished one.
    fn repeats_nothing(&self) -> bool {
        self.old < self.to || self.old == self.to && !self.before.is_some_and(|it| it.has_unfinished)
    }

    /// Whether there are signs of a rewind by a member that does not report resets and has already caught up
    /// again.
    fn has_restarted(&self, sample: &Sample, stats: Option<QueueStats>) -> bool {
        if sample.reports_resets {
            // Its own report is better evidence.
            return false;
        }
        let Some(before) = self.before else { return false };
        let has_nothing_new = stats.is_some_and(|it| it.broker_offset <= self.old);
        // Java follows a reset by dropping the queue and taking it again.
        self.was_released || has_nothing_new && sample.has_consumed_since(&before)
    }
}

/// Members of this crate calculate their timestamps for each report, so the same instant can differ a little.
const CLOCK_JITTER_MS: i64 = 5;

#[cfg(test)]
mod tests {
    use super::{
        Conclusion::{Followed, Inconclusive, NotFollowed},
        *,
    };

    #[test]
    fn a_move_forward_is_followed_once_the_member_is_at_the_new_offset() {
        assert_eq!(conclude(at(5, 0), 20, &[Some(at(19, 100))], (20, 20)), NotFollowed);
        assert_eq!(conclude(at(5, 0), 20, &[Some(at(20, 0))], (20, 20)), Followed);
        assert_eq!(conclude(at(20, 0), 20, &[Some(at(20, 0))], (20, 20)), Followed);
    }

    #[test]
    fn a_move_back_counts_even_if_the_member_catches_up() {
        let back = Some(at(22, 100));
        let caught_up = Some(at(30, 200));
        assert_eq!(conclude(at(20, 0), 0, &[Some(at(25, 50)), back, caught_up], (30, 30)), Followed);
        assert_eq!(conclude(at(20, 0), 0, &[None, caught_up], (30, 30)), Followed);
        assert_eq!(conclude(at(20, 0), 0, &[Some(at(20, 100))], (20, 20)), Followed);
    }

    #[test]
    fn work_on_new_messages_proves_nothing() {
        assert_eq!(conclude(at(20, 0), 0, &[Some(at(30, 100))], (30, 30)), Inconclusive);
        assert_eq!(conclude(at(20, 0), 0, &[Some(at(30, 100))], (0, 30)), NotFollowed);
    }

    #[test]
    fn a_member_that_is_idle_or_has_only_dropped_the_queue_has_not_followed() {
        assert_eq!(conclude(at(20, 0), 0, &[Some(at(20, 1))], (20, 20)), NotFollowed);
        let dropped = Sample { is_dropped: true, ..at(0, 0) };
        assert_eq!(conclude(at(20, 0), 0, &[Some(dropped)], (20, 20)), NotFollowed);
    }

    #[test]
    fn a_reset_to_an_unfinished_message_is_not_followed_by_staying_there() {
        let stuck = Sample { has_unfinished: true, ..at(0, 0) };
        assert_eq!(conclude(stuck, 0, &[Some(stuck)], (0, 20)), NotFollowed);
    }

    #[test]
    fn a_report_counts_only_for_this_reset() {
        for (offset, age_s, expected) in [(0, 1, Followed), (0, 3, NotFollowed), (7, 1, NotFollowed)] {
            let followed = Some((offset, Duration::from_secs(age_s)));
            let sample = Sample { reports_resets: true, followed, ..at(30, 100) };
            assert_eq!(conclude(at(20, 0), 0, &[Some(sample)], (30, 30)), expected);
        }
    }

    #[test]
    fn a_report_of_the_offset_before_the_target_counts_only_for_a_time() {
        let sample = Sample { reports_resets: true, followed: Some((4, Duration::ZERO)), ..at(20, 100) };
        let evidence = || Evidence::new(20, 5, Some(at(20, 0)));
        for (mut evidence, expected) in [(evidence(), NotFollowed), (evidence().by_time(), Followed)] {
            evidence.observe(Some(sample), None, Duration::from_secs(1));
            assert_eq!(evidence.conclusion(None), expected);
        }
    }

    #[test]
    fn a_new_owner_has_followed_only_if_it_is_seen_before_the_old_offset() {
        for (offset, expected) in [(3, Followed), (20, Inconclusive)] {
            let mut evidence = Evidence::new(20, 0, None);
            evidence.observe(Some(at(offset, 100)), None, Duration::ZERO);
            assert_eq!(evidence.conclusion(None), expected);
        }
    }

    fn at(offset: i64, consumed_ms: i64) -> Sample {
        Sample { offset, consumed_ms, ..Sample::default() }
    }

    /// The `samples` arrive 2 s after the reset. `broker` has the committed offset and the end of the queue.
    fn conclude(before: Sample, to: i64, samples: &[Option<Sample>], broker: (i64, i64)) -> Conclusion {
        let stats = Some(QueueStats { consumer_offset: broker.0, broker_offset: broker.1, pull_offset: 0 });
        let mut evidence = Evidence::new(-1, to, Some(before));
        for sample in samples {
            evidence.observe(*sample, stats, Duration::from_secs(2));
        }
        evidence.conclusion(stats)
    }
}
