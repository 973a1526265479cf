//! What a consumer knows about the offset that the broker has stored for a queue.
//!
//! `fetch::commit` uses this state to decide whether a commit is due, and `fetch::resets` to detect offsets
//! that someone else has stored. Both access it under the buffer's lock.
//!
//! The methods for events come first, grouped by their cause. The queries follow them.
//!
//! # The stored offset
//!
//! An offset is *confirmed* if the broker is known to store it now. A commit is due whenever the queue's
//! position is not the confirmed offset. An offset is *expected* if finding it at the broker would not
//! suggest that someone else has stored it. At most two are: the last known offset, and an unconfirmed one.
//!
//! ```text
//!                  ┌──────────── read, adopt ───────────────────────────┐
//!                  │                                                    ▼
//! (new) ──▶ Unconfirmed ──send──▶ Committing ──confirm──────────────▶ Confirmed
//!              ▲   ▲                │    ▲                             │   │
//!              │   └─reject, fail,──┘    └────────────send─────────────┘   │
//!              │     abandon, or confirm after a reset                     │
//!              └───────────────────followed, record_outage─────────────────┘
//! ```
//!
//! The caller's commit lock ensures that a queue has only one commit in flight. Reads of the stored offset
//! take the same lock, so `read` and `adopt` are never called while a commit is in flight. `confirm`,
//! `reject` and `fail` always follow a `send`.
//!
//! | event | what has happened | confirmed afterwards | expected afterwards |
//! |---|---|---|---|
//! | `send` | a commit was sent | none | unchanged |
//! | `confirm` | the broker has stored the commit | its offset | only its offset |
//! | `confirm` after `followed` | the same, but a reset was applied meanwhile | none | its offset and the reset's |
//! | `reject` | the commit was not applied | none | unchanged |
//! | `abandon` | the commit's outcome is unknown | none | the last known offset and the commit's |
//! | `fail` | the commit has failed | none | as after `abandon` if it may have been applied, else unchanged |
//! | `begin` | the queue has its start offset | that offset, if it was stored | only that offset |
//! | `followed` | a reset was applied | none | the last known offset and the reset's |
//! | `read`, `adopt` | the broker has reported an offset | that offset | only that offset |
//! | `expect` | the same, but no commit may become due | unchanged | that offset replaces the last known one |
//! | `record_outage` | a pull has failed, or a connection was lost | none | unchanged |
//!
//! # The other parts
//!
//! | part | begins with | ends with |
//! |---|---|---|
//! | a [`CommitBlock`]: commits wait for a read | `begin` at a replica, `record_outage` | see its table |
//! | a failure, which lets a hand-over give up at its deadline | `fail`, `postpone` | `confirm`, `allow_attempt` |
//! | a watch | `begin`, `watch`, `record_outage` | `checked`, once all orphaned pulls have expired |
//!
//! A broker reports an offset reset to only one pull. While it may still hold an orphaned pull, whose
//! response nobody reads, the queue is *watched*: its stored offset is read periodically and before commits.

use std::{sync::Arc, time::Duration};

use rocketmq_transport::Certainty;
use tokio::time::Instant;

use crate::consumer::{
    long_poll::{HOLD_INTERVAL, MAX_POLL_TIME},
    offsets::start::Start,
};

#[derive(Debug, Default)]
pub(crate) struct StoredOffset {
    /// The offset that the broker currently stores, if known.
    confirmed: Option<i64>,
    /// The last confirmed offset, until another one is sent or seen. An outage or a recommit keeps it.
    settled: Option<i64>,
    /// The last offset that the broker reported or confirmed. Until there is one, it is the queue's start
    /// offset, which the broker may never have stored.
    last_known: Option<i64>,
    /// An offset that the broker may have stored since `last_known`, from a commit that got no response or
    /// from a reset.
    ///
    /// Only the latest such offset is kept. If the broker turns out to have an earlier one, the result is at
    /// most a warning: the queue moves only to an offset below `start` or above `highest`, and both cover the
    /// forgotten offset.
    unconfirmed: Option<i64>,
    highest: Highest,
    start: Option<RecentStart>,

    in_flight: Option<SentCommit>,
    recommit: Recommit,
    block: Option<CommitBlock>,

    /// Whether the last commit has failed, or could not be made.
    has_failed: bool,
    /// Whether the last commit has failed because the broker did not respond in time.
    has_timed_out: bool,
    /// The latest error of a commit, or of the read that must precede one, since the last confirmed commit.
    last_error: Option<Arc<str>>,
    /// The deadline for retrying a failed commit. Set once a hand-over is waiting only for that commit.
    retry_until: Option<Instant>,

    /// Until when the broker may hold an orphaned pull. Cleared by the first offset read after that time.
    watched_until: Option<Instant>,
}

/// Why commits have to wait for a read of the master's offset.
///
/// | block | begins with | ends with |
/// |---|---|---|
/// | `Provisional` | a start at a replica (`begin`) | a successful read (`checked`), a reset (`followed`), or a position that the application chose (`chosen`) |
/// | `Outage` | a failed pull or a new connection (`record_outage`) | any read that reaches the master (`checked`, `read_failed`) |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitBlock {
    /// The start offset came from a replica. The master may have a higher offset.
    Provisional,
    /// The consumer could not reach the broker. Someone else may have stored an offset meanwhile.
    Outage,
}

/// Whether the offset is committed again although it is unchanged, in case the broker has lost it.
///
/// ```text
/// Forbidden ──send, or a read of 0──▶ Allowed ──schedule_recommit──▶ Due ──send──▶ Allowed
/// every state ──adopt──▶ Forbidden, or Allowed if the offset is 0
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Recommit {
    /// The offset was only read. It may come from another member that has advanced since.
    #[default]
    Forbidden,
    Allowed,
    /// The next regular commit includes the offset.
    Due,
}

/// The offset that the stored one must exceed after an outage to show another consumer's progress.
#[derive(Clone, Copy, Debug, Default)]
enum Highest {
    /// No offset was seen yet, so there is nothing to compare with.
    #[default]
    Unknown,
    /// The highest offset that the broker is known to have stored, or may have. A broker that crashes can go
    /// back to any of these.
    Stored(i64),
    /// The application has chosen the position, which no stored offset may override. The broker may still
    /// have a higher offset from before the choice, which would look like progress after an outage. This
    /// state is final: it also applies to outages after the chosen position was committed.
    Chosen,
}

impl Highest {
    fn include(&mut self, offset: i64) {
        match *self {
            Self::Unknown => *self = Self::Stored(offset),
            Self::Stored(highest) => *self = Self::Stored(highest.max(offset)),
            Self::Chosen => {}
        }
    }
}

/// Where the queue started. A stored offset below it suggests a reset that was reported to the previous
/// owner.
#[derive(Clone, Copy, Debug)]
struct RecentStart {
    offset: i64,
    /// Until when the broker may hold a pull from the previous owner.
    until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct SentCommit {
    offset: i64,
    /// Whether a reset was applied while this commit was in flight. The broker may then store either offset.
    is_overtaken: bool,
}

/// Events of a commit.
impl StoredOffset {
    /// Records that a commit of `offset` is in flight. Must be followed by `confirm`, `reject`, `fail` or
    /// `abandon`.
    pub(crate) fn send(&mut self, offset: i64) {
        self.in_flight = Some(SentCommit { offset, is_overtaken: false });
        self.has_timed_out = false;
        self.confirmed = None;
        self.settled.take_if(|settled| *settled != offset);
        self.recommit = Recommit::Allowed;
    }

    /// Records that the broker has stored the commit of `offset`.
    pub(crate) fn confirm(&mut self, offset: i64) {
        self.has_failed = false;
        self.last_error = None;
        if self.in_flight.take().is_some_and(|commit| commit.is_overtaken) {
            // The reset's offset may have been stored later, so neither offset is confirmed.
            self.expect(offset);
        } else {
            self.read(offset);
        }
    }

    /// Records that the commit did not reach the broker, or was not applied.
    pub(crate) const fn reject(&mut self) {
        self.in_flight = None;
    }

    /// Records that the commit's outcome will never be known. Does nothing if the outcome was recorded, so
    /// `Commit::drop` calls it unconditionally.
    pub(crate) fn abandon(&mut self) {
        if let Some(commit) = self.in_flight.take() {
            self.unconfirmed = Some(commit.offset);
            self.highest.include(commit.offset);
        }
    }

    /// Records that the commit has failed.
    pub(crate) fn fail(&mut self, certainty: Certainty) {
        if certainty == Certainty::Unknown {
            // The broker may have stored the offset nevertheless.
            self.abandon();
        } else {
            self.reject();
        }
        self.confirmed = None;
        self.has_failed = true;
    }

    /// Includes the offset in the next regular commit, even if the broker has confirmed it. Returns false if
    /// the offset must not be recommitted.
    pub(crate) const fn schedule_recommit(&mut self) -> bool {
        match self.recommit {
            Recommit::Forbidden => false,
            Recommit::Allowed | Recommit::Due => {
                self.recommit = Recommit::Due;
                true
            }
        }
    }
}

/// Events that position the queue.
impl StoredOffset {
    /// Records the queue's start offset, and starts a watch because of the previous owner's pulls.
    pub(super) fn begin(&mut self, start: Start, now: Instant) {
        self.read(start.offset);
        if !start.is_stored {
            // The group has no offset yet, so a commit is due.
            (self.confirmed, self.settled) = (None, None);
        }
        if start.is_provisional {
            self.block = Some(CommitBlock::Provisional);
        }
        self.watch(now);
        // A stored offset below `start` is treated as a reset, which would be wrong in two cases. A master
        // that is down holds no pulls, and comes back with an offset older than the commits at its replica.
        // And if the start was not stored, a 4.x broker may report 0 for the queue.
        if start.is_stored && !start.is_provisional {
            self.start = Some(RecentStart { offset: start.offset, until: now + MAX_PULL_HOLD });
        }
    }

    /// Records that a reset to `offset` was applied. The broker or the operator's tool may also have stored
    /// that offset.
    pub(super) fn followed(&mut self, offset: i64) {
        (self.confirmed, self.settled) = (None, None);
        self.unconfirmed = Some(offset);
        self.highest.include(offset);
        self.end_provisional();
        if let Some(commit) = &mut self.in_flight {
            commit.is_overtaken = true;
        }
    }

    /// Records a seek, so that the consumer's own commits from `offset` on do not look like a reset. Every
    /// seek to an offset calls this, including those for a reset or for lost messages.
    pub(super) fn moved(&mut self, offset: i64) {
        if let Some(start) = &mut self.start {
            start.offset = offset.min(start.offset);
        }
    }

    /// Records that the application chose the position, with `seek` or the `choose_start` hook. Offsets
    /// stored before that choice must not override it. If the position is an offset, `moved` is called first.
    pub(super) fn chosen(&mut self) {
        self.start = None;
        self.highest = Highest::Chosen;
        self.end_provisional();
    }

    /// The position no longer comes from a replica, so the master's offset need not correct it.
    fn end_provisional(&mut self) {
        self.block.take_if(|block| *block == CommitBlock::Provisional);
    }
}

/// Events of a read of the stored offset, and those that call for one.
impl StoredOffset {
    /// Records that the broker reported `offset`.
    pub(crate) fn read(&mut self, offset: i64) {
        (self.confirmed, self.settled) = (Some(offset), Some(offset));
        self.expect(offset);
        self.unconfirmed = None;
        if offset == 0 && self.recommit == Recommit::Forbidden {
            // A 4.x broker may report 0 without having stored it, and refuses a reset until every queue has
            // an offset.
            self.recommit = Recommit::Allowed;
        }
    }

    /// Records that the queue continues at `offset`, which another consumer has stored. That consumer may
    /// still be advancing, so the offset is not recommitted. The exception is 0, as in `read`.
    pub(crate) fn adopt(&mut self, offset: i64) {
        self.recommit = Recommit::Forbidden;
        self.read(offset);
    }

    /// Records that `offset` was seen at the broker, without changing whether a commit is due.
    pub(crate) fn expect(&mut self, offset: i64) {
        self.last_known = Some(offset);
        self.settled.take_if(|settled| *settled != offset);
        self.highest.include(offset);
    }

    /// Records that a pull failed without a response, or that a connection was lost. The broker may still
    /// hold a pull, or may have been replaced.
    pub(crate) fn record_outage(&mut self, now: Instant) {
        self.confirmed = None;
        self.watch(now);
        // A provisional offset already waits for a read, and under a stricter rule.
        self.block.get_or_insert(CommitBlock::Outage);
    }

    /// Starts a watch, because the broker may hold an orphaned pull sent before `now`.
    pub(crate) fn watch(&mut self, now: Instant) {
        self.watched_until = Some(now + MAX_PULL_HOLD);
    }

    /// Records a read of the master's offset that started at `read_at`. Stops the watch if all orphaned pulls
    /// had expired by then.
    pub(crate) fn checked(&mut self, read_at: Instant) {
        self.block = None;
        self.watched_until.take_if(|until| *until <= read_at);
    }

    /// Records that a read reached the master, but failed. A broker that refuses reads, or is too slow for
    /// them, must still get commits.
    pub(crate) fn read_failed(&mut self) {
        self.block.take_if(|block| *block == CommitBlock::Outage);
    }
}

/// Events that decide when a hand-over gives up its last commit, and what it then reports.
impl StoredOffset {
    /// Records that a commit was due, but had to wait for a [`CommitBlock`].
    pub(crate) const fn postpone(&mut self) {
        self.has_failed = true;
    }

    /// Records that the commit which has just failed got no response in time.
    pub(crate) const fn record_timeout(&mut self) {
        self.has_timed_out = true;
    }

    /// Disregards the last failure, so that the queue gets one more commit.
    pub(crate) const fn allow_attempt(&mut self) {
        self.has_failed = false;
    }

    /// Limits the retries of the last commit, for which a hand-over is waiting.
    pub(crate) const fn retry_until(&mut self, deadline: Instant) {
        self.retry_until = Some(deadline);
    }

    /// Keeps `error` for the warning in case the queue is released without its final commit.
    pub(crate) fn record_error(&mut self, error: Arc<str>) {
        self.last_error = Some(error);
    }
}

/// Queries for commits.
impl StoredOffset {
    /// Whether `offset` is the confirmed offset.
    pub(crate) fn has(&self, offset: i64) -> bool {
        self.confirmed == Some(offset)
    }

    /// Whether a commit of `offset` is due only because the broker may have lost what it had confirmed.
    pub(crate) fn had(&self, offset: i64) -> bool {
        self.settled == Some(offset) && !self.has(offset)
    }

    pub(crate) const fn is_recommit_due(&self) -> bool {
        matches!(self.recommit, Recommit::Due)
    }

    pub(crate) const fn is_committing(&self) -> bool {
        self.in_flight.is_some()
    }

    pub(crate) const fn commit_block(&self) -> Option<CommitBlock> {
        self.block
    }

    /// Whether to stop committing, so that the hand-over can complete. This requires a failure as well as an
    /// expired deadline: at a slow broker, the commit may still be queued behind earlier requests.
    pub(crate) fn has_given_up(&self) -> bool {
        self.has_failed && self.retry_until.is_some_and(|until| until <= Instant::now())
    }

    pub(crate) const fn has_timed_out(&self) -> bool {
        self.has_timed_out
    }

    pub(crate) fn last_error(&self) -> Option<Arc<str>> {
        self.last_error.clone()
    }
}

/// Queries for the detection of resets.
impl StoredOffset {
    pub(crate) const fn is_watched(&self) -> bool {
        self.watched_until.is_some()
    }

    pub(crate) fn is_expected(&self, offset: i64) -> bool {
        self.last_known == Some(offset) || self.unconfirmed == Some(offset)
    }

    /// The last known offset, unless the broker is known to store an offset now. The broker may have lost it,
    /// or never had it if it is a start offset that was not stored.
    pub(crate) const fn doubted(&self) -> Option<i64> {
        if self.confirmed.is_none() { self.last_known } else { None }
    }

    /// The queue's start offset, if it started less than [`MAX_PULL_HOLD`] before `now`.
    pub(crate) fn recent_start(&self, now: Instant) -> Option<i64> {
        let start = self.start?;
        if now < start.until { Some(start.offset) } else { None }
    }

    /// Whether `offset`, as the first one read after an outage, shows that another consumer has made progress
    /// meanwhile.
    pub(crate) fn is_from_substitute(&self, offset: i64) -> bool {
        match self.highest {
            Highest::Stored(highest) => self.block == Some(CommitBlock::Outage) && highest < offset,
            Highest::Unknown | Highest::Chosen => false,
        }
    }
}

/// The longest time for which a broker may hold a pull: the longest poll time, plus the interval at which
/// brokers check held pulls for expiry.
const MAX_PULL_HOLD: Duration = MAX_POLL_TIME.saturating_add(HOLD_INTERVAL);

#[cfg(test)]
mod tests {
    use super::*;

    /// The broker has reported offset 3, and a commit of 5 is in flight.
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
        stored.record_outage(Instant::now());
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
    fn each_block_ends_with_its_own_events() {
        use CommitBlock::{Outage, Provisional};
        type Event = fn(&mut StoredOffset);
        let events: [(Event, _); 5] = [
            (|stored| stored.record_outage(Instant::now()), [Some(Outage), Some(Provisional)]),
            (StoredOffset::read_failed, [None, Some(Provisional)]),
            (StoredOffset::chosen, [Some(Outage), None]),
            (|stored| stored.followed(1), [Some(Outage), None]),
            (|stored| stored.checked(Instant::now()), [None, None]),
        ];
        for (row, (event, expected)) in events.into_iter().enumerate() {
            let blocks = [false, true].map(|is_provisional| {
                let mut stored = StoredOffset::default();
                stored.begin(Start { offset: 5, is_stored: true, is_provisional }, Instant::now());
                stored.record_outage(Instant::now());
                event(&mut stored);
                stored.commit_block()
            });
            assert_eq!(blocks, expected, "row {row}");
        }
    }

    #[test]
    fn only_an_offset_above_all_own_commits_is_from_a_substitute() {
        let mut stored = committing();
        stored.abandon();
        stored.followed(1);
        assert!(!stored.is_from_substitute(6));
        stored.record_outage(Instant::now());
        assert_eq!([3, 5, 6].map(|offset| stored.is_from_substitute(offset)), [false, false, true]);
        stored.chosen();
        assert!(!stored.is_from_substitute(6));
    }

    #[test]
    fn a_start_counts_for_one_hold_time_and_only_a_move_back_changes_it() {
        let mut stored = StoredOffset::default();
        let now = Instant::now();
        stored.begin(Start { offset: 5, is_stored: true, is_provisional: false }, now);
        stored.moved(8);
        assert_eq!([now, now + MAX_PULL_HOLD].map(|at| stored.recent_start(at)), [Some(5), None]);
        stored.moved(2);
        assert_eq!(stored.recent_start(now), Some(2));
        stored.chosen();
        assert_eq!(stored.recent_start(now), None);
    }
}
