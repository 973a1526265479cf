//! The state of one queue of a consumer. Each part keeps one invariant, and this file has the changes that
//! span several parts.
//!
//! | part | knows | at a seek |
//! |---|---|---|
//! | [`PullCursor`] | where the next pull begins | replaced |
//! | [`OffsetTracker`] | which pulled offsets are unfinished | replaced |
//! | [`DeferredKeys`] | which messages were dropped to be pulled again | replaced |
//! | [`Backlog`] | the buffered messages, and which may begin | emptied, but for the keys in progress |
//! | [`StoredOffset`] | which offset the broker has | told |
//! | [`Lifecycle`] | how far the queue is given up | kept |
//! | [`Activity`] | times and the lag | kept |
//!
//! Each message that is not finished is with one of the first three parts. So the offset to commit is the
//! lowest of theirs.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{sync::mpsc, time::Instant};

use super::{
    activity::Activity,
    backlog::{Backlog, BatchKeys, BufferEntry, EntryContent},
    cursor::{Epoch, PullCursor, PullStart},
    deferred::DeferredKeys,
    lease::QueueLease,
    lifecycle::{Lifecycle, Phase},
    offset_tracker::OffsetTracker,
    signals::{QueueSignals, Signal},
    stored::StoredOffset,
};
use crate::{
    consumer::{
        flow::window::Size,
        offsets::{position::QueuePosition, search::Origin, start::Start},
    },
    message::{queue::MessageQueue, received::BufferedMessage},
};

#[derive(Debug)]
pub(crate) struct QueueState {
    pub(crate) id: QueueId,
    pub(crate) name: MessageQueue,
    pub(crate) cursor: PullCursor,
    pub(crate) tracker: OffsetTracker,
    deferred: DeferredKeys,
    pub(super) backlog: Backlog,
    pub(crate) stored: StoredOffset,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) activity: Activity,
    /// `None` if no other member can take the queue.
    pub(crate) lease: Option<QueueLease>,
    /// Set if the queue only holds a message of an operator, who waits for its result.
    pub(crate) operator: Option<mpsc::UnboundedSender<Result<(), String>>>,
    pub(crate) last_reset: Option<Reset>,
    /// The message that was read last, by which the broker can be recognized on a new connection.
    pub(crate) last_read: Option<StoredMessage>,
    is_paused: bool,
    pub(crate) signals: Arc<QueueSignals>,
    /// The signals to send after the current change.
    pub(super) due: Vec<Signal>,
}

/// Identifies a queue from when it is added to a buffer until it is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct QueueId {
    pub(super) number: u64,
    /// The index of its topic in the consumer.
    pub(crate) topic: usize,
}

/// What tells a message from another one that a broker has stored in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredMessage {
    pub(crate) offset: i64,
    pub(crate) stored_at: SystemTime,
    /// Two brokers that share a topic often store the same offset in the same millisecond.
    pub(crate) store_host: SocketAddr,
}

impl StoredMessage {
    pub(crate) const fn at(offset: i64, origin: Origin) -> Self {
        Self { offset, stored_at: origin.stored_at, store_host: origin.store_host }
    }
}

/// A reset that the queue has followed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reset {
    pub(crate) offset: i64,
    pub(crate) at: Instant,
    /// The epoch that began with it.
    epoch: Epoch,
}

/// The response to a pull.
#[derive(Debug)]
pub(crate) struct Pulled {
    /// In the order of their offsets.
    pub(crate) entries: Vec<BufferEntry>,
    pub(crate) next_offset: i64,
    /// The offset that the next message of the queue will have.
    pub(crate) end: i64,
    /// The first and the last message, which the filter may have rejected.
    pub(crate) bounds: Option<(StoredMessage, StoredMessage)>,
}

/// The messages that a consumer leaves behind in its queues.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Leftovers {
    /// They are in progress, or finished ones have overtaken them.
    pub(crate) unfinished: u64,
    /// They are finished, but come after the first one that is not.
    pub(crate) repeated: u64,
}

impl Leftovers {
    pub(crate) const fn add(self, other: Self) -> Self {
        Self { unfinished: self.unfinished + other.unfinished, repeated: self.repeated + other.repeated }
    }
}

/// Identifies an entry in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket {
    pub(crate) queue: QueueId,
    pub(crate) key: Option<u64>,
    epoch: Epoch,
    offset: i64,
    is_message: bool,
}

impl QueueState {
    pub(super) fn new(id: QueueId, name: MessageQueue, signals: Arc<QueueSignals>, now: Instant) -> Self {
        Self {
            id,
            name,
            cursor: PullCursor::default(),
            tracker: OffsetTracker::new(),
            deferred: DeferredKeys::default(),
            backlog: Backlog::default(),
            stored: StoredOffset::default(),
            lifecycle: Lifecycle::default(),
            activity: Activity::new(now),
            lease: None,
            operator: None,
            last_reset: None,
            last_read: None,
            is_paused: false,
            signals,
            due: Vec::new(),
        }
    }

    /// The offset to commit. `None` until it is known.
    pub(crate) fn offset(&self) -> Option<i64> {
        let firsts = [self.tracker.unfinished().first(), self.deferred.first(), self.cursor.next_offset()];
        firsts.into_iter().flatten().min()
    }

    /// Whether a move to `offset` could repeat a message.
    pub(crate) fn has_passed(&self, offset: i64) -> bool {
        offset < self.tracker.begun_to() || Some(offset) < self.offset()
    }

    /// Whether the broker has the offset to commit. `None` if there is none.
    pub(crate) fn is_committed(&self) -> Option<bool> {
        Some(self.stored.has(self.offset()?))
    }

    pub(crate) const fn phase(&self) -> Phase {
        self.lifecycle.phase()
    }

    pub(crate) const fn buffered(&self) -> Size {
        self.backlog.size()
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        self.due.push(signal);
    }
}

/// Pulling.
impl QueueState {
    /// Where the next pull begins. `None` while there is to be none.
    pub(crate) fn next_pull(&self) -> Option<(Epoch, PullStart)> {
        if self.phase() != Phase::Active || self.is_paused {
            return None;
        }
        self.cursor.next_pull()
    }

    /// Whether the broker is known to have messages that this queue will pull.
    pub(crate) fn has_backlog(&self) -> bool {
        match (self.phase(), self.cursor.next_offset(), self.activity.end) {
            (Phase::Active, Some(next), Some((end, _))) => next < end,
            _ => false,
        }
    }

    /// Sets where the group is, unless `epoch` has ended.
    pub(crate) fn start(&mut self, epoch: Epoch, start: Start, now: Instant) {
        if self.cursor.begin_at(epoch, start.offset) {
            self.stored.begin(start, now);
        }
    }

    /// Adds the response to a pull, unless `epoch` has ended.
    pub(crate) fn add(&mut self, epoch: Epoch, pulled: Pulled, now: Instant) {
        let Some(mut next) = self.cursor.next_offset_in(epoch) else {
            // The cursor has moved since the request, so these messages may not follow the buffered ones.
            return;
        };
        if self.backlog.size().messages == 0 {
            self.activity.buffered_since = now;
            if pulled.entries.is_empty() {
                // The queue is quiet, and need not keep the memory of its last backlog.
                self.backlog.shrink();
                self.tracker.shrink();
            }
        }
        if let Some(longest) = pulled.entries.iter().map(BufferEntry::len).max() {
            self.activity.message_bytes = longest.max(1);
        }
        if let Some((_, last)) = pulled.bounds {
            self.last_read = Some(last);
        }
        for mut entry in pulled.entries {
            // A batch that is stored as one record is returned as a whole.
            if entry.offset < next && matches!(entry.content, EntryContent::Message(_)) {
                continue;
            }
            if entry.offset < next {
                // An unreadable record is still reported. Its offset may be that of an unfinished message,
                // which the report must not finish.
                entry.offset = NO_OFFSET;
                self.backlog.put_back(entry, None);
                continue;
            }
            next = entry.offset.saturating_add(1);
            if self.deferred.accepts(entry.key, entry.offset) {
                self.tracker.insert(entry.offset);
                self.backlog.push(entry);
            }
        }
        next = next.max(pulled.next_offset);
        self.cursor.begin_at(epoch, next);
        self.deferred.pulled(next);
        self.activity.record_response(self.offset(), pulled.end, now);
    }

    /// Ends the pulls of `epoch` with a `failure`, which comes after the buffered messages.
    pub(crate) fn fail(&mut self, epoch: Epoch, failure: EntryContent) {
        if let Some(offset) = self.cursor.fail(epoch) {
            self.backlog.push(BufferEntry { offset, key: None, content: failure });
        }
    }

    /// Ends the pull in flight, and keeps what is buffered.
    pub(crate) fn interrupt(&mut self) {
        self.cursor.interrupt();
        self.signal(Signal::Changed);
    }

    /// Makes room for other keys: drops the messages that wait for theirs, and pulls them again once those
    /// are free. Returns their number.
    pub(crate) fn defer_waiting(&mut self) -> usize {
        let Some(next) = self.cursor.next_offset() else { return 0 };
        let mut continued = next;
        let mut dropped = 0;
        for (key, offsets) in self.backlog.drop_waiting() {
            offsets.iter().for_each(|offset| self.tracker.remove(*offset));
            continued = self.deferred.defer(key, offsets[0], next);
            dropped += offsets.len();
        }
        if continued != next {
            self.continue_at(continued);
        }
        dropped
    }

    /// Goes back to the dropped messages of `key`, if it has no others left.
    fn resume_deferred(&mut self, key: u64) {
        if self.deferred.first().is_none() {
            // No key is deferred, which is the usual case.
            return;
        }
        if self.backlog.has_key(key) {
            return;
        }
        let Some(from) = self.deferred.resume(key) else { return };
        // The cursor may already have been rewound further for another key.
        if self.cursor.next_offset().is_some_and(|next| from < next) {
            self.continue_at(from);
        }
    }

    /// Moves the pulls, and keeps what is buffered.
    fn continue_at(&mut self, offset: i64) {
        self.cursor.continue_at(offset);
        self.signal(Signal::Changed);
    }

    /// Ends the pull in flight, and drops the messages after those that have begun.
    fn stop_pulls(&mut self) {
        // A record without an offset stays, since no pull could go back to it.
        let first_dropped = self.backlog.truncate(self.tracker.begun_to().max(NO_OFFSET + 1));
        if let Some(first) = first_dropped {
            self.tracker.truncate(first);
            self.deferred.truncate(first);
        }
        self.cursor.rewind(first_dropped);
        self.signal(Signal::Changed);
    }

    /// Continues at `position`. Buffered messages are dropped, and results of earlier messages no longer
    /// count.
    pub(crate) fn seek(&mut self, position: QueuePosition) {
        self.cursor = self.cursor.after_seek(position);
        self.tracker = OffsetTracker::new();
        self.deferred = DeferredKeys::default();
        self.backlog.clear();
        if let QueuePosition::Offset(offset) = position {
            self.stored.moved(offset);
        }
        self.signal(Signal::Changed);
    }

    /// Continues at the `position` that the application has chosen. No stored offset replaces it.
    pub(crate) fn choose(&mut self, position: QueuePosition) {
        self.seek(position);
        self.stored.chosen();
    }

    /// Continues at the offset that an operator has chosen, which the consumer has asked for in the epoch
    /// `asked`. Returns false if it has learned of the same reset in another way since.
    pub(crate) fn reset(&mut self, asked: Epoch, offset: i64, now: Instant) -> bool {
        if self.last_reset.is_some_and(|last| last.offset == offset && last.epoch > asked) {
            // A second seek would repeat the messages that have begun since the first.
            return false;
        }
        self.seek(QueuePosition::Offset(offset));
        self.last_reset = Some(Reset { offset, at: now, epoch: self.cursor.epoch() });
        self.stored.followed(offset);
        self.signal(Signal::CommitSoon);
        true
    }

    /// A paused queue keeps its messages, and those of its pulls in flight.
    pub(super) fn set_paused(&mut self, is_paused: bool) {
        if std::mem::replace(&mut self.is_paused, is_paused) != is_paused {
            self.signal(Signal::Changed);
        }
    }
}

/// Processing.
impl QueueState {
    /// Begins the first entry that is ready, or with `batch` the first one that may join it.
    pub(super) fn begin(
        &mut self,
        batch: Option<&mut BatchKeys>,
        now: Instant,
    ) -> Option<(Ticket, EntryContent)> {
        let BufferEntry { offset, key, content } = match batch {
            Some(batch) => self.backlog.pop_for(batch),
            None => self.backlog.pop(),
        }?;
        let is_message = matches!(content, EntryContent::Message(_));
        self.lifecycle.begin();
        self.activity.begun = now;
        if is_message {
            self.tracker.begin(offset, now);
        }
        Some((Ticket { queue: self.id, key, epoch: self.cursor.epoch(), offset, is_message }, content))
    }

    /// Prepares the next entries of a batch that holds `keys`, each named once.
    pub(crate) fn batch_keys(&self, keys: impl IntoIterator<Item = u64>) -> BatchKeys {
        self.backlog.batch_keys(keys)
    }

    /// Since when the buffered messages have waited. `None` if the broker has more, which will follow at
    /// once.
    pub(crate) fn caught_up_since(&self) -> Option<Instant> {
        let (end, _) = self.activity.end?;
        if self.cursor.next_offset()? >= end { Some(self.activity.buffered_since) } else { None }
    }

    /// Lets the offset pass an entry.
    pub(crate) fn finish(&mut self, ticket: Ticket) {
        // After a seek, the same offset may be unfinished again, and needs an outcome of its own.
        if self.counts(ticket) {
            if ticket.is_message {
                self.tracker.finish(ticket.offset);
            } else {
                self.tracker.remove(ticket.offset);
            }
        }
        self.lifecycle.count_finished();
        self.backlog.release(ticket.key);
        if let Some(key) = ticket.key {
            self.resume_deferred(key);
        }
        self.end();
    }

    /// Delivers a message again from `due` on, before all others of its key.
    pub(crate) fn repeat(&mut self, ticket: Ticket, message: BufferedMessage, due: Option<Instant>) {
        if self.counts(ticket) {
            self.tracker.repeat();
        }
        if self.counts(ticket) && self.phase() < Phase::Released {
            self.backlog.put_back(BufferEntry::new(message, ticket.key), due);
            if due.is_some() {
                self.signal(Signal::Delay);
            }
        } else {
            // The queue has been moved or released, so the message is no longer this consumer's to repeat.
            self.backlog.release(ticket.key);
        }
        self.end();
    }

    /// Ends a message that stays unfinished and is not delivered again.
    pub(crate) fn abandon(&mut self, ticket: Ticket) {
        if self.counts(ticket) {
            self.tracker.abandon(ticket.offset);
        }
        self.backlog.release(ticket.key);
        self.end();
    }

    fn end(&mut self) {
        if self.lifecycle.end() {
            self.signal(Signal::Drained);
        }
    }

    /// Ends the delays that are over at `now`. Returns the end of the next one.
    pub(crate) fn end_delays(&mut self, now: Instant) -> Option<Instant> {
        self.backlog.end_delays(now)
    }

    /// Whether the queue has not been moved since the message began.
    fn counts(&self, ticket: Ticket) -> bool {
        ticket.epoch >= self.cursor.seek_epoch()
    }

    /// Whether the queue has not been moved, paused or given up since the message began.
    pub(crate) fn is_current(&self, ticket: Ticket) -> bool {
        ticket.epoch == self.cursor.epoch() && !self.is_paused
    }

    /// Whether the message holds the offset to commit.
    pub(crate) fn is_first(&self, ticket: Ticket) -> bool {
        self.offset() == Some(ticket.offset)
    }

    /// When a reset stops the handler of an earlier message. It gets some time, but not enough to block the
    /// messages at the new offset.
    pub(crate) fn stop_time(&self, ticket: Ticket) -> Option<Instant> {
        let reset = self.last_reset?;
        if reset.epoch > ticket.epoch { Some(reset.at + RESET_GRACE) } else { None }
    }
}

/// For operators.
impl QueueState {
    /// The messages from the first unfinished one on.
    pub(crate) fn lag(&self) -> Option<u64> {
        self.activity.lag(self.offset())
    }

    /// The part of the lag that is certain even if the broker has not answered for long.
    pub(crate) fn known_backlog(&self) -> Option<u64> {
        self.activity.known_backlog(self.offset()?)
    }

    /// Records the lag of a queue that ends at `end` now.
    pub(crate) fn measure_lag(&mut self, end: i64, now: Instant) {
        self.activity.measure_lag(self.offset(), end, now);
    }

    pub(crate) const fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// The offset of the first waiting message of the key for which most messages wait. An ordered queue is
    /// one key.
    pub(crate) fn first_of_busiest_key(&self) -> Option<i64> {
        self.backlog.first_of_busiest_key()
    }
}

/// Giving up.
impl QueueState {
    /// Moves on to `phase`, unless the queue is that far.
    pub(crate) fn advance(&mut self, phase: Phase) {
        if self.lifecycle.advance(phase) {
            self.stop_pulls();
            if phase >= Phase::Released {
                self.backlog.clear();
            }
            // A Java member reads the offset without waiting for the release.
            self.signal(Signal::CommitNow);
        }
    }

    /// Makes a draining queue active again. Its pulls continue after the messages that it has kept.
    pub(super) fn reactivate(&mut self) {
        if self.lifecycle.reactivate() {
            self.signal(Signal::Changed);
        }
    }

    /// Whether the next owner would repeat no message, or waiting does not help.
    pub(crate) fn is_drained(&self) -> bool {
        self.lifecycle.in_progress() == 0 && !self.may_close_gap()
    }

    /// Whether the next owner would repeat finished messages, because the overtaken ones before them are
    /// paused.
    pub(crate) fn has_paused_gap(&self) -> bool {
        self.is_paused && self.has_gap()
    }

    fn has_gap(&self) -> bool {
        self.offset().is_some_and(|first| first < self.tracker.finished_to())
    }

    /// Whether messages were overtaken, and are buffered or in progress. Deferred ones are no longer pulled.
    fn may_close_gap(&self) -> bool {
        !self.is_paused && self.has_gap() && self.tracker.unfinished().first() == self.offset()
    }

    /// Whether a draining queue may still need a receiver.
    pub(crate) fn needs_receiver(&self) -> bool {
        if self.is_paused || self.backlog.size().messages == 0 {
            return false;
        }
        // A message in progress may still finish ahead of the buffered ones, and so open a gap.
        self.lifecycle.in_progress() > 0 || self.may_close_gap()
    }

    /// Whether a message may begin, if a receiver asks for it.
    pub(crate) fn has_ready(&self) -> bool {
        !self.is_paused && self.backlog.peek().is_some()
    }

    /// What the next owner of the queue would get again.
    pub(crate) fn leftovers(&self) -> Leftovers {
        let unfinished = self.tracker.unfinished();
        let finished_to = self.tracker.finished_to();
        let repeated = match self.offset() {
            // The number of deferred messages is not known, so they count as finished.
            Some(first) if self.deferred.has_touched(first) => {
                let overtaken = unfinished.len_below(finished_to);
                finished_to.max(first).abs_diff(first).saturating_sub(overtaken)
            }
            _ => unfinished.removed_after_first(),
        };
        Leftovers {
            unfinished: self.lifecycle.in_progress() + self.backlog.count_below(finished_to),
            repeated,
        }
    }

    pub(crate) fn has_lease(&self, now: Instant) -> bool {
        self.lease.is_none_or(|lease| lease.is_valid(now))
    }

    /// Has no effect once the lease has ended: another member may have had the queue meanwhile.
    pub(crate) fn renew(&mut self, lease: QueueLease, now: Instant) {
        if self.has_lease(now) {
            self.lease = Some(lease);
        }
    }
}

/// The offset of an unreadable record that lies before the position.
const NO_OFFSET: i64 = i64::MIN;
/// How long the handler of a message may go on after a reset.
const RESET_GRACE: Duration = Duration::from_secs(5);
