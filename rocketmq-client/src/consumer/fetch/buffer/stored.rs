//! What a consumer knows about the offset that the broker has stored for a queue.
//!
//! The commits ask whether the broker has the current offset. The check for resets asks whether an offset can be the consumer's own, and
//! whether the queue is watched.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct StoredOffset {
    /// The offset that the broker has. `None` if it is not known.
    confirmed: Option<i64>,
    /// Whether the offset is committed again although it has not changed. An offset that was only read is not: it may be that of another
    /// member, which has moved on since.
    is_repeated: bool,
    in_flight: Option<SentCommit>,
    /// The offsets that the broker is known to have had, the latest first.
    history: VecDeque<i64>,
    /// How many offsets of the `history` the broker may have now. After a restart or an election it may have any.
    possible: usize,
    /// The last offsets that the broker has named or confirmed, also repeated ones. After a crash or an election it usually has one of them.
    recent: [Option<i64>; 3],
    /// The commits that were written and got no response, the latest first. The broker may carry them out at any time.
    unanswered: VecDeque<i64>,
    watch: Option<Watch>,
    /// Whether a pull has failed, and no read of the offset has reached the broker since.
    pub(crate) is_unread: bool,
    /// Whether the queue has begun at a replica, and the master has not been asked yet. The master may have a later offset.
    pub(crate) is_provisional: bool,
    /// Until when any offset can be the start that another consumer of a new group has stored.
    pub(super) contested_until: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct SentCommit {
    offset: i64,
    /// Whether the queue has followed a reset since. The broker then has either offset.
    is_overtaken: bool,
}

/// The time in which the broker may still hold a pull whose response nobody reads.
#[derive(Clone, Copy, Debug)]
struct Watch {
    until: Instant,
    /// The end of the queue when the watch began. A message from there on ends all pulls that were held.
    end: Option<i64>,
    /// The lowest offset that another owner of the queue can commit: where the group was shortly before the watch began. `None` if
    /// the broker has said that a reset is pending.
    shared_from: Option<i64>,
}

/// Where the group was shortly before the consumer released a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Release {
    shared_from: i64,
    /// From when on it is too old to explain a commit.
    pub(super) until: Instant,
}

/// Commits.
impl StoredOffset {
    /// Records that the broker has named `offset`.
    pub(crate) fn read(&mut self, offset: i64) {
        self.remember(offset);
        (self.confirmed, self.possible) = (Some(offset), 1);
        // Version 4 may name 0 without storing it, and refuses a reset until each queue has an offset.
        self.is_repeated |= offset == 0;
    }

    pub(crate) fn has(&self, offset: i64) -> bool {
        self.confirmed == Some(offset)
    }

    /// Whether the offset is committed regularly even if the broker has confirmed it. A broker that is killed loses its last commits.
    pub(crate) const fn is_repeated(&self) -> bool {
        self.is_repeated
    }

    pub(crate) const fn is_committing(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Records a commit of `offset`. One of the next three methods ends it.
    pub(crate) fn send(&mut self, offset: i64) {
        self.in_flight = Some(SentCommit { offset, is_overtaken: false });
        self.confirmed = None;
        self.is_repeated = true;
    }

    /// Records that the broker has stored the commit of `offset`.
    pub(crate) fn confirm(&mut self, offset: i64) {
        if self.in_flight.take().is_some_and(|commit| commit.is_overtaken) {
            self.remember(offset);
        } else {
            self.read(offset);
        }
    }

    /// Records that the commit has not reached the broker, or was not carried out.
    pub(crate) const fn reject(&mut self) {
        self.in_flight = None;
    }

    /// Records that the outcome of the commit will never be known. Does nothing if the commit has ended in another way.
    pub(crate) fn abandon(&mut self) {
        if let Some(commit) = self.in_flight.take() {
            push_latest(&mut self.unanswered, commit.offset);
        }
    }

    /// Makes the offset part of the next commit.
    pub(crate) const fn forget(&mut self) {
        self.confirmed = None;
    }

    /// Records that a request has failed. The broker may have been replaced since, and lack any number of commits.
    pub(crate) fn doubt(&mut self) {
        (self.confirmed, self.possible) = (None, self.history.len());
    }

    /// Records that the queue has followed a reset to `offset`. The operator's tool may have stored that too, which is no further reset.
    pub(super) fn followed(&mut self, offset: i64) {
        self.remember(offset);
        self.confirmed = None;
        self.is_provisional = false;
        if let Some(watch) = &mut self.watch {
            watch.shared_from = Some(offset);
        }
        if let Some(commit) = &mut self.in_flight {
            commit.is_overtaken = true;
        }
    }

    /// Whether the broker can have `offset` from this consumer.
    pub(crate) fn is_own(&self, offset: i64) -> bool {
        let history = self.history.iter().take(self.possible);
        let in_flight = self.in_flight.as_ref().map(|commit| &commit.offset);
        history.chain(&self.unanswered).chain(in_flight).any(|own| *own == offset)
    }

    /// The last offset that the broker is known to have had.
    pub(crate) fn last_known(&self) -> Option<i64> {
        self.history.front().copied()
    }

    fn remember(&mut self, offset: i64) {
        self.recent.rotate_right(1);
        self.recent[0] = Some(offset);
        self.possible += usize::from(push_latest(&mut self.history, offset));
    }
}

/// The watch for a reset that another pull uses up.
impl StoredOffset {
    /// Begins a watch, because the broker may hold a pull from before `now`.
    pub(crate) fn watch(&mut self, now: Instant) {
        self.watch = Some(Watch { until: now + MAX_HOLD, end: None, shared_from: self.shared_from() });
    }

    fn shared_from(&self) -> Option<i64> {
        self.watch.map_or(self.recent.into_iter().flatten().min(), |watch| watch.shared_from)
    }

    /// What to remember of a queue that is released at `now`.
    pub(super) fn released(&self, now: Instant) -> Option<Release> {
        Some(Release { shared_from: self.shared_from()?, until: now + MAX_HOLD })
    }

    /// Records that the queue is back after `release`. The watch at its start then allows for commits of the owners before and since.
    pub(super) const fn taken_back(&mut self, release: Release) {
        self.recent[0] = Some(release.shared_from);
    }

    /// Begins a watch, because the broker has said at `now` that a reset is pending. Another pull may be told of it first.
    pub(crate) fn expect_reset(&mut self, now: Instant) {
        self.watch = Some(Watch { until: now + MAX_HOLD, end: None, shared_from: None });
    }

    /// Whether a member that has had the queue before or during the watch can have committed `offset`.
    pub(crate) fn may_be_of_other_owner(&self, offset: i64) -> bool {
        self.watch.and_then(|watch| watch.shared_from).is_some_and(|from| from <= offset)
    }

    /// Whether an offset that was `read_at` that time can be another consumer's start of a new group. Not while a reset is pending.
    pub(crate) fn may_be_other_start(&self, read_at: Instant) -> bool {
        self.watch.is_some_and(|watch| watch.shared_from.is_some())
            && self.contested_until.is_some_and(|until| read_at < until)
    }

    /// Records that a pull has ended without a response at `now`. The broker may still hold the pull, or may have been replaced.
    pub(crate) fn lose_contact(&mut self, now: Instant) {
        self.doubt();
        self.watch(now);
        self.is_unread = true;
    }

    pub(crate) const fn is_watched(&self) -> bool {
        self.watch.is_some()
    }

    /// Records a response at `now` with the `end` of the queue and the offset of its `last` message.
    pub(super) fn pulled(&mut self, end: i64, last: Option<i64>, now: Instant) {
        if let Some(watch) = &mut self.watch
            && last >= Some(*watch.end.get_or_insert(end))
        {
            watch.until = watch.until.min(now + WAKE_TIME);
        }
    }

    /// Ends the watch if no pull could be held any more when the stored offset was `read_at`.
    pub(crate) fn looked(&mut self, read_at: Instant) {
        self.watch.take_if(|watch| watch.until <= read_at);
    }

    pub(crate) const fn end_watch(&mut self) {
        self.watch = None;
    }
}

/// Adds `offset` to the front of `offsets`. Returns false if it is there already.
fn push_latest(offsets: &mut VecDeque<i64>, offset: i64) -> bool {
    let is_new = offsets.front() != Some(&offset);
    if is_new {
        offsets.truncate(MAX_REMEMBERED - 1);
        offsets.push_front(offset);
    }
    is_new
}

/// The different offsets that each list keeps: 85 minutes of commits at the default interval. Brokers save their offsets every 5 s, and
/// replicas fetch them every 10 s. Commits that never reach a broker do not count, so the length of an outage does not matter.
const MAX_REMEMBERED: usize = 1_024;
/// The longest poll time, and the interval at which brokers check the pulls that they hold.
const MAX_HOLD: Duration = Duration::from_secs(35);
/// How long a broker takes to run the pulls that a message has ended.
const WAKE_TIME: Duration = Duration::from_secs(1);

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

    fn own(stored: &StoredOffset) -> Vec<i64> {
        (0..10).filter(|offset| stored.is_own(*offset)).collect()
    }

    #[test]
    fn a_confirmed_commit_replaces_earlier_offsets_until_a_request_fails() {
        let mut stored = committing();
        assert_eq!((own(&stored), stored.has(5)), (vec![3, 5], false));
        stored.confirm(5);
        assert_eq!((own(&stored), stored.has(5)), (vec![5], true));
        stored.doubt();
        assert_eq!((own(&stored), stored.has(5)), (vec![3, 5], false));
    }

    #[test]
    fn the_broker_cannot_have_a_rejected_commit() {
        let mut stored = committing();
        stored.reject();
        stored.abandon();
        assert_eq!(own(&stored), [3]);
    }

    #[test]
    fn an_unanswered_commit_can_be_carried_out_after_a_later_one() {
        let mut stored = committing();
        stored.abandon();
        stored.send(7);
        stored.confirm(7);
        assert_eq!(own(&stored), [5, 7]);
    }

    #[test]
    fn another_owner_commits_only_during_a_watch_and_not_below_its_start() {
        let of_other = |stored: &StoredOffset| [2, 3, 4].map(|offset| stored.may_be_of_other_owner(offset));
        let mut stored = committing();
        assert_eq!(of_other(&stored), [false; 3]);
        stored.watch(Instant::now());
        stored.confirm(5);
        assert_eq!(of_other(&stored), [false, true, true]);
        stored.expect_reset(Instant::now());
        assert_eq!(of_other(&stored), [false; 3]);
    }
}
