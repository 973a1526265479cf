//! What a consumer knows about the offset that the broker has stored for a queue.
//!
//! The commits ask whether the broker has the current offset. The check for resets asks whether an offset is
//! expected, and whether the queue is watched.

use std::time::Duration;

use tokio::time::Instant;

use crate::consumer::{
    long_poll::{HOLD_INTERVAL, MAX_POLL_TIME},
    offsets::start::Start,
};

#[derive(Debug, Default)]
pub(crate) struct StoredOffset {
    /// The offset that the broker has. `None` if it is not known.
    confirmed: Option<i64>,
    /// Whether the offset is committed again although it has not changed. An offset that was only read is
    /// not: it may be that of another member, which has moved on since.
    is_repeated: bool,
    /// Whether the next regular commit has the offset in any case.
    is_repeat_due: bool,
    in_flight: Option<SentCommit>,
    /// Whether the last commit has failed, or could not be made.
    pub(crate) has_failed: bool,
    /// Until when a failed commit is retried. Set once a hand-over waits for nothing but that commit.
    pub(crate) retry_until: Option<Instant>,
    /// The last offset that the broker has named or confirmed.
    last_known: Option<i64>,
    /// An offset that the broker may have got since: that of a commit without a response, or of a reset.
    unconfirmed: Option<i64>,
    /// Until when the broker may hold a pull whose response nobody reads. `None` once the offset was read
    /// after that time.
    watched_until: Option<Instant>,
    /// The offset at which the queue has begun, and until when the broker may hold a pull of the previous
    /// owner.
    start: Option<(i64, Instant)>,
    /// Whether a pull has failed, and no read of the offset has reached the broker since.
    pub(crate) is_unread: bool,
    /// Whether the queue has begun at a replica, and the master has not been asked yet. The master may have a
    /// later offset.
    pub(crate) is_provisional: bool,
}

#[derive(Clone, Copy, Debug)]
struct SentCommit {
    offset: i64,
    /// Whether the queue has followed a reset since. The broker then has either offset.
    is_overtaken: bool,
}

/// Commits.
impl StoredOffset {
    /// Records that the broker has named `offset`.
    pub(crate) fn read(&mut self, offset: i64) {
        self.confirmed = Some(offset);
        self.last_known = Some(offset);
        self.unconfirmed = None;
        // Version 4 may name 0 without storing it, and refuses a reset until each queue has an offset.
        self.is_repeated |= offset == 0;
    }

    pub(crate) fn has(&self, offset: i64) -> bool {
        self.confirmed == Some(offset)
    }

    /// Makes the offset part of the next regular commit, even if the broker has confirmed it. Returns false
    /// if it is not to be repeated.
    pub(crate) const fn repeat(&mut self) -> bool {
        self.is_repeat_due = self.is_repeated;
        self.is_repeated
    }

    pub(crate) const fn is_repeat_due(&self) -> bool {
        self.is_repeat_due
    }

    pub(crate) const fn is_committing(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether no further commit may begin, so that the hand-over can end. That takes a failure and not only
    /// time: at a slow broker, the commit may still be waiting for earlier requests.
    pub(crate) fn has_given_up(&self) -> bool {
        self.has_failed && self.retry_until.is_some_and(|until| until <= Instant::now())
    }

    /// Records a commit of `offset`. One of the next three methods ends it.
    pub(crate) fn send(&mut self, offset: i64) {
        self.in_flight = Some(SentCommit { offset, is_overtaken: false });
        self.confirmed = None;
        self.is_repeated = true;
        self.is_repeat_due = false;
    }

    /// Records that the broker has stored the commit of `offset`.
    pub(crate) fn confirm(&mut self, offset: i64) {
        self.has_failed = false;
        if self.in_flight.take().is_some_and(|commit| commit.is_overtaken) {
            self.expect(offset);
        } else {
            self.read(offset);
        }
    }

    /// Records that the commit has not reached the broker, or was not carried out.
    pub(crate) const fn reject(&mut self) {
        self.in_flight = None;
    }

    /// Records that the outcome of the commit will never be known. Does nothing if the commit has ended in
    /// another way.
    pub(crate) fn abandon(&mut self) {
        if let Some(commit) = self.in_flight.take() {
            self.unconfirmed = Some(commit.offset);
        }
    }

    /// Makes the offset part of the next commit.
    pub(crate) const fn forget(&mut self) {
        self.confirmed = None;
    }
}

/// The check for resets.
impl StoredOffset {
    /// Records where the queue begins at `now`.
    pub(super) fn begin(&mut self, start: Start, now: Instant) {
        self.read(start.offset);
        if !start.is_stored {
            self.forget();
        }
        self.is_provisional = start.is_provisional;
        self.watch(now);
        // A master that is down holds no pull, and returns with an offset from before the commits at its
        // replica. A start that was not stored has nothing to go back to: version 4 may name 0 for a queue
        // without an offset.
        if start.is_stored && !start.is_provisional {
            self.start = Some((start.offset, now + MAX_PULL_HOLD));
        }
    }

    /// The offset at which the queue has begun, if that was less than a hold time before `now`.
    pub(crate) fn recent_start(&self, now: Instant) -> Option<i64> {
        let (offset, until) = self.start?;
        if now < until { Some(offset) } else { None }
    }

    /// Records a move of the queue. Its own commits from `offset` on must not look like a reset.
    pub(super) fn moved(&mut self, offset: i64) {
        if let Some((start, _)) = &mut self.start {
            *start = offset.min(*start);
        }
    }

    /// Records that the application has chosen the position, which no offset from before that choice may
    /// replace.
    pub(super) const fn chosen(&mut self) {
        self.start = None;
        self.is_provisional = false;
    }

    /// Records that the queue has followed a reset to `offset`. The broker or the operator's tool may have
    /// stored that too.
    pub(super) const fn followed(&mut self, offset: i64) {
        self.confirmed = None;
        self.unconfirmed = Some(offset);
        self.is_provisional = false;
        if let Some(commit) = &mut self.in_flight {
            commit.is_overtaken = true;
        }
    }

    /// Records that the broker has had `offset`, and leaves open whether a commit is due.
    pub(crate) const fn expect(&mut self, offset: i64) {
        self.last_known = Some(offset);
    }

    pub(crate) fn is_expected(&self, offset: i64) -> bool {
        self.last_known == Some(offset) || self.unconfirmed == Some(offset)
    }

    /// The last offset that the broker is known to have had, if it may have lost it since.
    pub(crate) const fn doubted(&self) -> Option<i64> {
        if self.confirmed.is_none() { self.last_known } else { None }
    }

    /// Begins a watch, because the broker may hold a pull from before `now`.
    pub(crate) fn watch(&mut self, now: Instant) {
        self.watched_until = Some(now + MAX_PULL_HOLD);
    }

    /// Records that a pull has ended without a response at `now`. The broker may still hold the pull, or may
    /// have been replaced.
    pub(crate) fn lose_contact(&mut self, now: Instant) {
        self.forget();
        self.watch(now);
        self.is_unread = true;
    }

    pub(crate) const fn is_watched(&self) -> bool {
        self.watched_until.is_some()
    }

    /// Records that the master's offset was `read_at` that time. The watch ends if no pull could be held any
    /// more.
    pub(crate) fn checked(&mut self, read_at: Instant) {
        self.is_provisional = false;
        self.watched_until.take_if(|until| *until <= read_at);
    }
}

/// The longest time for which a broker may hold a pull: the longest poll time, plus the interval at which brokers check held pulls for expiry.
const MAX_PULL_HOLD: Duration = MAX_POLL_TIME.saturating_add(HOLD_INTERVAL);

#[cfg(test)]
mod tests {
    use super::*;

    /// The broker has named offset 3, and a commit of 5 is in flight.
    fn committing() -> StoredOffset {
        let mut stored = StoredOffset::default();
        stored.read(3);
        stored.send(5);
        stored
    }

    fn expected(stored: &StoredOffset) -> Vec<i64> {
        (0..10).filter(|offset| stored.is_expected(*offset)).collect()
    }

    #[test]
    fn a_confirmed_commit_replaces_the_earlier_offset_and_is_due_again_after_a_lost_pull() {
        let mut stored = committing();
        assert!(!stored.has(3) && !stored.has(5));
        stored.confirm(5);
        assert_eq!((expected(&stored), stored.has(5)), (vec![5], true));
        stored.lose_contact(Instant::now());
        assert_eq!((expected(&stored), stored.has(5)), (vec![5], false));
    }

    #[test]
    fn the_broker_cannot_have_a_rejected_commit() {
        let mut stored = committing();
        stored.reject();
        stored.abandon();
        assert_eq!(expected(&stored), [3]);
    }

    #[test]
    fn an_unanswered_commit_is_expected_until_a_later_one_is_confirmed() {
        let mut stored = committing();
        stored.abandon();
        assert_eq!(expected(&stored), [3, 5]);
        stored.send(7);
        stored.confirm(7);
        assert_eq!(expected(&stored), [7]);
    }

    #[test]
    fn a_start_counts_for_one_hold_time_and_only_a_move_back_changes_it() {
        let (mut stored, now) = (StoredOffset::default(), Instant::now());
        stored.begin(Start { offset: 5, is_stored: true, is_provisional: false }, now);
        stored.moved(8);
        assert_eq!([now, now + MAX_PULL_HOLD].map(|at| stored.recent_start(at)), [Some(5), None]);
        stored.moved(2);
        assert_eq!(stored.recent_start(now), Some(2));
        stored.chosen();
        assert_eq!(stored.recent_start(now), None);
    }
}
