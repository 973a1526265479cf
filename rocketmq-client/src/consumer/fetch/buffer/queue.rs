//! The state of one queue of a consumer: where the next pull begins, what is buffered, and which offset to commit.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, SystemTime},
};

use rocketmq_transport::Peer;
use tokio::{sync::mpsc, time::Instant};

use super::{
    backlog::{Backlog, BatchKeys, Content, Entry},
    deferred::DeferredKeys,
    lease::Lease,
    offset_set::OffsetSet,
    signals::{QueueSignals, Signal},
    stored::StoredOffset,
};
use crate::{
    consumer::{
        flow::window::Size,
        offsets::{position::QueuePosition, start::Start},
    },
    message::{queue::MessageQueue, received::BufferedMessage},
};

/// A message is unfinished from its arrival on. The offset to commit is that of the first unfinished one, in whatever order they run, or
/// else that of the next pull.
#[derive(Debug)]
pub(crate) struct QueueState {
    pub(crate) id: QueueId,
    pub(crate) name: MessageQueue,
    pub(crate) signals: Arc<QueueSignals>,
    pub(crate) stored: StoredOffset,
    pub(crate) activity: Activity,
    /// `None` if no other member can take the queue.
    pub(crate) lease: Option<Lease>,
    /// Set if the queue only holds a message of an operator, who waits for its result.
    pub(crate) operator: Option<mpsc::UnboundedSender<Result<(), String>>>,
    pub(crate) last_reset: Option<Reset>,
    /// The offset of a pull that waits for demand.
    pub(super) waiting_pull: Option<i64>,
    /// The signals to send after the current change.
    pub(super) due: Vec<Signal>,
    pub(super) phase: Phase,
    pub(super) is_paused: bool,
    pub(super) backlog: Backlog,
    epoch: Epoch,
    /// The epoch that began with the last seek. Results of messages from earlier ones no longer count.
    seek_epoch: Epoch,
    next_pull: PullStart,
    /// Whether this epoch has ended because the queue does not have the offset.
    has_failed: bool,
    unfinished: OffsetSet,
    deferred: DeferredKeys,
    /// The number of messages that have finished.
    finished: u64,
    /// When a message has last finished since the queue began to drain. Earlier ones record no time, since reading the clock is costly.
    last_progress: Option<Instant>,
    in_progress: u64,
    /// The messages since the last seek that are in progress, or were dropped.
    unacked: u64,
    /// The offsets after the highest messages that have begun, and that have finished.
    begun_to: i64,
    finished_to: i64,
    /// From which offset on messages have begun when, to within [`TIME_RESOLUTION`].
    begin_times: VecDeque<(i64, Instant)>,
    /// From when on the next one is recorded.
    next_begin_time: Instant,
    /// The first message that was dropped and is not delivered again.
    dropped: Option<i64>,
}

/// Identifies a queue from when it is added to a buffer until it is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct QueueId {
    pub(super) number: u64,
    /// The index of its topic in the consumer.
    pub(crate) topic: usize,
}

/// The steps by which a consumer gives up a queue.
///
/// ```text
/// Active ──not in the share any more, or closed──▶ Draining ──finished, or out of time──▶ Released ──committed──▶ removed, unlocked
///    └───────────────────────────────────────────────┴──another member may have the queue──▶ Lost ─────────────────▶ removed
/// ```
///
/// A draining queue that returns to the share is active again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Active,
    /// Nothing is pulled. Only messages below those that have begun are left: without them, the offset could not pass the finished ones.
    Draining,
    /// No message begins.
    Released,
    /// The same, and nothing is committed, since that could set the next owner back.
    Lost,
}

/// The time between two interruptions of the pulls, such as seeks. Later ones have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Epoch(u64);

/// Where pulls begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PullStart {
    /// Where the group is.
    Committed,
    At(QueuePosition),
}

/// What tells a message from another one that a broker has stored in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredMessage {
    pub(crate) offset: i64,
    pub(crate) stored_at: SystemTime,
}

/// A reset that the queue has followed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reset {
    pub(crate) offset: i64,
    pub(crate) at: Instant,
    /// The epoch that began with it.
    epoch: Epoch,
}

/// When things last happened to a queue. Until they do, the times are that at which it was added.
#[derive(Debug)]
pub(crate) struct Activity {
    /// When a pull has ended. `None` while one is in flight.
    pub(crate) idle_since: Option<Instant>,
    pub(crate) responded: Instant,
    /// The server of that response.
    pub(crate) server: Option<Peer>,
    /// The offset that the next message will have, and when the broker said so.
    pub(crate) end: Option<(i64, Instant)>,
    lag: Option<MeasuredLag>,
    /// The length of the longest message in the last response with any. At least 1, and the maximum before the first.
    pub(super) message_bytes: usize,
    /// When a message has begun.
    pub(crate) begun: Instant,
    /// When the buffer was last empty.
    buffered_since: Instant,
}

/// The lag when the end of the queue was last learned, from a pull or otherwise.
#[derive(Clone, Copy, Debug)]
struct MeasuredLag {
    messages: u64,
    end: i64,
    at: Instant,
}

/// The response to a pull.
#[derive(Debug)]
pub(crate) struct Pulled {
    /// In the order of their offsets.
    pub(crate) entries: Vec<Entry>,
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
        let activity = Activity {
            idle_since: Some(now),
            responded: now,
            server: None,
            end: None,
            lag: None,
            message_bytes: usize::MAX,
            begun: now,
            buffered_since: now,
        };
        Self {
            id,
            name,
            signals,
            stored: StoredOffset::default(),
            activity,
            lease: None,
            operator: None,
            last_reset: None,
            waiting_pull: None,
            due: Vec::new(),
            phase: Phase::Active,
            is_paused: false,
            backlog: Backlog::default(),
            epoch: Epoch(0),
            seek_epoch: Epoch(0),
            next_pull: PullStart::Committed,
            has_failed: false,
            unfinished: OffsetSet::default(),
            deferred: DeferredKeys::default(),
            finished: 0,
            last_progress: None,
            in_progress: 0,
            unacked: 0,
            begun_to: i64::MIN,
            finished_to: i64::MIN,
            begin_times: VecDeque::new(),
            next_begin_time: now,
            dropped: None,
        }
    }

    /// The offset to commit. `None` until it is known.
    pub(crate) fn offset(&self) -> Option<i64> {
        [self.unfinished.first(), self.deferred.first(), self.next_offset()].into_iter().flatten().min()
    }

    /// The offset of the next pull, if it is known.
    pub(crate) const fn next_offset(&self) -> Option<i64> {
        match self.next_pull {
            PullStart::At(QueuePosition::Offset(offset)) => Some(offset),
            PullStart::At(_) | PullStart::Committed => None,
        }
    }

    /// Whether a move to `offset` could repeat a message.
    pub(crate) fn has_passed(&self, offset: i64) -> bool {
        offset < self.begun_to || Some(offset) < self.offset()
    }

    /// Whether the broker has the offset to commit. `None` if there is none.
    pub(crate) fn is_committed(&self) -> Option<bool> {
        Some(self.stored.has(self.offset()?))
    }

    pub(crate) const fn phase(&self) -> Phase {
        self.phase
    }

    pub(crate) const fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub(crate) const fn seek_epoch(&self) -> Epoch {
        self.seek_epoch
    }

    pub(crate) const fn in_progress(&self) -> u64 {
        self.in_progress
    }

    pub(crate) const fn finished(&self) -> u64 {
        self.finished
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
        if self.phase != Phase::Active || self.is_paused || self.has_failed {
            return None;
        }
        Some((self.epoch, self.next_pull))
    }

    /// Whether the broker is known to have messages that this queue will pull.
    pub(crate) fn has_backlog(&self) -> bool {
        match (self.phase, self.next_offset(), self.activity.end) {
            (Phase::Active, Some(next), Some((end, _))) => next < end,
            _ => false,
        }
    }

    /// Sets where the group is, unless `epoch` has ended.
    pub(crate) fn start(&mut self, epoch: Epoch, start: Start, now: Instant) {
        if self.begin_at(epoch, start.offset) {
            self.stored.begin(start, now);
        }
    }

    /// Sets the offset of the next pull. Returns false if `epoch` has ended.
    pub(crate) fn begin_at(&mut self, epoch: Epoch, offset: i64) -> bool {
        if self.epoch == epoch {
            self.next_pull = PullStart::At(QueuePosition::Offset(offset));
        }
        self.epoch == epoch
    }

    /// Adds the response to a pull, unless `epoch` has ended.
    pub(crate) fn add(&mut self, epoch: Epoch, pulled: Pulled, now: Instant) {
        if self.epoch != epoch {
            // The queue has been moved or interrupted since the request, so these messages may not follow those that it has.
            return;
        }
        let Some(mut next) = self.next_offset() else { return };
        if self.backlog.size().messages == 0 {
            self.activity.buffered_since = now;
            if pulled.entries.is_empty() {
                // The queue is quiet, and need not keep the memory of its last backlog.
                self.backlog.shrink();
                self.begin_times.shrink_to_fit();
            }
        }
        if let Some(longest) = pulled.entries.iter().map(Entry::len).max() {
            self.activity.message_bytes = longest.max(1);
        }
        for mut entry in pulled.entries {
            // A batch that is stored as one record is returned as a whole.
            if entry.offset < next && matches!(entry.content, Content::Message(_)) {
                continue;
            }
            if entry.offset < next {
                // It is reported, and its end finishes no other entry.
                entry.offset = NO_OFFSET;
                self.backlog.put_back(entry, None);
                continue;
            }
            next = entry.offset.saturating_add(1);
            if self.deferred.accepts(entry.key, entry.offset) {
                self.unfinished.insert(entry.offset);
                self.backlog.push(entry);
            }
        }
        next = next.max(pulled.next_offset);
        self.begin_at(epoch, next);
        self.deferred.pulled(next);
        (self.activity.responded, self.activity.end) = (now, Some((pulled.end, now)));
        self.measure_lag(pulled.end, now);
    }

    /// Ends the pulls of `epoch` with a `failure`, which comes after the buffered messages.
    pub(crate) fn fail(&mut self, epoch: Epoch, failure: Content) {
        if self.epoch == epoch
            && let Some(offset) = self.next_offset()
        {
            self.has_failed = true;
            self.backlog.push(Entry { offset, key: None, content: failure });
        }
    }

    /// Ends the pull in flight, and keeps what is buffered.
    pub(crate) fn interrupt(&mut self) {
        self.epoch = Epoch(self.epoch.0 + 1);
        self.signal(Signal::Changed);
    }

    /// Makes room for other keys: drops the messages that wait for theirs, and pulls them again once those are free. Returns their number.
    pub(crate) fn defer_waiting(&mut self) -> usize {
        let Some(next) = self.next_offset() else { return 0 };
        let (mut continued, mut dropped) = (next, 0);
        for (key, offsets) in self.backlog.drop_waiting() {
            offsets.iter().for_each(|offset| self.unfinished.remove(*offset));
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
        if self.deferred.first().is_some()
            && !self.backlog.has_key(key)
            && let Some(from) = self.deferred.resume(key)
            && self.next_offset().is_some_and(|next| from < next)
        {
            self.continue_at(from);
        }
    }

    /// Moves the pulls, and keeps what is buffered.
    fn continue_at(&mut self, offset: i64) {
        self.interrupt();
        self.begin_at(self.epoch, offset);
    }

    /// Ends the pull in flight, and drops the messages after those that have begun.
    fn stop_pulls(&mut self) {
        if let Some(first) = self.backlog.truncate(self.begun_to.max(NO_OFFSET + 1)) {
            self.unfinished.truncate(first);
            self.deferred.truncate(first);
            // The pulls may have gone further back, for a deferred key.
            let next = self.next_offset().map_or(first, |next| next.min(first));
            self.next_pull = PullStart::At(QueuePosition::Offset(next));
        }
        self.has_failed = false;
        self.interrupt();
    }

    /// Continues at `position`. Buffered messages are dropped, and results of earlier messages no longer count.
    pub(crate) fn seek(&mut self, position: QueuePosition) {
        self.interrupt();
        self.backlog.clear();
        self.begin_times.clear();
        self.deferred = DeferredKeys::default();
        (self.seek_epoch, self.next_pull) = (self.epoch, PullStart::At(position));
        (self.unfinished, self.begun_to, self.finished_to) = (OffsetSet::default(), i64::MIN, i64::MIN);
        self.dropped = None;
        self.has_failed = false;
        self.unacked = 0;
        if let QueuePosition::Offset(offset) = position {
            self.stored.moved(offset);
        }
    }

    /// Continues at the `position` that the application has chosen. No stored offset replaces it.
    pub(crate) fn choose(&mut self, position: QueuePosition) {
        self.seek(position);
        self.stored.chosen();
    }

    /// Continues at the offset that an operator has chosen, which the consumer has asked for in the epoch `asked`. Returns false if it has
    /// learned of the same reset in another way since.
    pub(crate) fn reset(&mut self, asked: Epoch, offset: i64, now: Instant) -> bool {
        if self.last_reset.is_some_and(|last| last.offset == offset && last.epoch > asked) {
            return false;
        }
        self.seek(QueuePosition::Offset(offset));
        self.last_reset = Some(Reset { offset, at: now, epoch: self.epoch });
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
    pub(super) fn begin(&mut self, batch: Option<&mut BatchKeys>, now: Instant) -> Option<(Ticket, Content)> {
        let Entry { offset, key, content } = match batch {
            Some(batch) => self.backlog.pop_for(batch),
            None => self.backlog.pop(),
        }?;
        let is_message = matches!(content, Content::Message(_));
        self.in_progress += 1;
        self.unacked += u64::from(is_message);
        self.activity.begun = now;
        if is_message && offset >= self.begun_to {
            self.begun_to = offset.saturating_add(1);
            if self.begin_times.is_empty() || now >= self.next_begin_time {
                self.add_begin_time(offset, now);
            }
        }
        Some((Ticket { queue: self.id, key, epoch: self.epoch, offset, is_message }, content))
    }

    fn add_begin_time(&mut self, offset: i64, now: Instant) {
        let first = self.unfinished.first();
        while self.begin_times.get(1).is_some_and(|(from, _)| Some(*from) <= first) {
            self.begin_times.pop_front();
        }
        if self.begin_times.len() < MAX_BEGIN_TIMES {
            self.begin_times.push_back((offset, now));
            self.next_begin_time = now + TIME_RESOLUTION;
        }
    }

    /// Prepares the next entries of a batch that holds `keys`, each named once.
    pub(crate) fn batch_keys(&self, keys: impl IntoIterator<Item = u64>) -> BatchKeys {
        self.backlog.batch_keys(keys)
    }

    /// Since when the buffered messages have waited. `None` if the broker has more, which will follow at once.
    pub(crate) fn caught_up_since(&self) -> Option<Instant> {
        let (end, _) = self.activity.end?;
        (self.next_offset()? >= end).then_some(self.activity.buffered_since)
    }

    /// Lets the offset pass an entry.
    pub(crate) fn finish(&mut self, ticket: Ticket) {
        if self.counts(ticket) {
            self.unfinished.remove(ticket.offset);
            if ticket.is_message {
                self.unacked -= 1;
                self.finished_to = self.finished_to.max(ticket.offset.saturating_add(1));
            }
        }
        self.finished += 1;
        if self.phase == Phase::Draining {
            self.last_progress = Some(Instant::now());
        }
        self.backlog.release(ticket.key);
        ticket.key.into_iter().for_each(|key| self.resume_deferred(key));
        self.end();
    }

    /// Delivers a message again from `due` on, before all others of its key.
    pub(crate) fn repeat(&mut self, ticket: Ticket, message: BufferedMessage, due: Option<Instant>) {
        self.unacked -= u64::from(self.counts(ticket));
        if self.counts(ticket) && self.phase < Phase::Released {
            self.backlog.put_back(Entry::new(message, ticket.key), due);
            self.due.extend(due.map(|_| Signal::Delay));
        } else {
            // The queue has been moved or released, so the message is no longer this consumer's to repeat.
            self.backlog.release(ticket.key);
        }
        self.end();
    }

    /// Ends a message that stays unfinished and is not delivered again.
    pub(crate) fn abandon(&mut self, ticket: Ticket) {
        if self.counts(ticket) {
            self.dropped = Some(self.dropped.map_or(ticket.offset, |first| first.min(ticket.offset)));
        }
        self.backlog.release(ticket.key);
        self.end();
    }

    fn end(&mut self) {
        self.in_progress -= 1;
        if self.phase != Phase::Active && self.in_progress == 0 {
            self.signal(Signal::Drained);
        }
    }

    /// Ends the delays that are over at `now`. Returns the end of the next one.
    pub(crate) fn end_delays(&mut self, now: Instant) -> Option<Instant> {
        self.backlog.end_delays(now)
    }

    /// Whether the queue has not been moved since the message began.
    pub(crate) fn counts(&self, ticket: Ticket) -> bool {
        ticket.epoch >= self.seek_epoch
    }

    /// Whether the queue has not been moved, paused or given up since the message began.
    pub(crate) fn is_current(&self, ticket: Ticket) -> bool {
        ticket.epoch == self.epoch && !self.is_paused
    }

    /// Whether the message holds the offset to commit.
    pub(crate) fn is_first(&self, ticket: Ticket) -> bool {
        self.offset() == Some(ticket.offset)
    }

    /// When a reset stops the handler of an earlier message. It gets some time, but not enough to block the messages at the new offset.
    pub(crate) fn stop_time(&self, ticket: Ticket) -> Option<Instant> {
        let reset = self.last_reset?;
        if reset.epoch > ticket.epoch { Some(reset.at + RESET_GRACE) } else { None }
    }

    /// The first message that has begun and is unfinished: its offset, about when it began, and whether it was dropped.
    pub(crate) fn first_unfinished(&self) -> Option<(i64, Instant, bool)> {
        let offset = self.unfinished.first().filter(|first| *first < self.begun_to)?;
        let (_, began) =
            self.begin_times.iter().rfind(|(from, _)| *from <= offset).or(self.begin_times.front())?;
        Some((offset, *began, self.dropped == Some(offset)))
    }

    pub(crate) const fn unacked(&self) -> u64 {
        self.unacked
    }

    /// The number of unfinished messages, and the lowest and the highest of their offsets.
    pub(crate) fn unfinished(&self) -> (u64, Option<(i64, i64)>) {
        (self.unfinished.len(), self.unfinished.first().zip(self.unfinished.last()))
    }
}

/// For operators.
impl QueueState {
    /// The messages from the first unfinished one on.
    pub(crate) fn lag(&self) -> Option<u64> {
        let MeasuredLag { messages, at, .. } = self.activity.lag?;
        match self.activity.end {
            // The pull in flight would have brought a later message.
            Some((end, _)) if self.activity.idle_since.is_none() && at <= self.activity.responded => {
                self.lag_to(end)
            }
            // With the present offset and an old end, a queue that falls behind would seem to catch up.
            _ => Some(messages),
        }
    }

    /// The part of the lag that is certain even if the broker has not answered for long.
    pub(crate) fn known_backlog(&self) -> Option<u64> {
        self.lag_to(self.activity.lag?.end)
    }

    /// The number of offsets after `offset` that have begun.
    pub(crate) fn begun_after(&self, offset: i64) -> u64 {
        self.begun_to.saturating_sub(offset).saturating_sub(1).try_into().unwrap_or(0)
    }

    /// Records the lag of a queue that ends at `end` now.
    pub(crate) fn measure_lag(&mut self, end: i64, now: Instant) {
        self.activity.lag = self.lag_to(end).map(|messages| MeasuredLag { messages, end, at: now });
    }

    fn lag_to(&self, end: i64) -> Option<u64> {
        Some(end.saturating_sub(self.offset()?).try_into().unwrap_or(0))
    }

    pub(crate) const fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// The offset of the first waiting message of the key for which most messages wait. An ordered queue is one key.
    pub(crate) fn first_of_busiest_key(&self) -> Option<i64> {
        self.backlog.first_of_busiest_key()
    }
}

/// Giving up.
impl QueueState {
    /// Moves on to `phase`, unless the queue is that far.
    pub(crate) fn advance(&mut self, phase: Phase) {
        if phase > self.phase {
            self.phase = phase;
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
        if self.phase == Phase::Draining {
            self.phase = Phase::Active;
            self.signal(Signal::Changed);
        }
    }

    /// Whether the next owner would repeat no message, or waiting does not help.
    pub(crate) fn is_drained(&self) -> bool {
        self.in_progress == 0 && !self.may_close_gap()
    }

    /// Whether the next owner would repeat finished messages, because the overtaken ones before them are paused.
    pub(crate) fn has_paused_gap(&self) -> bool {
        self.is_paused && self.has_gap()
    }

    fn has_gap(&self) -> bool {
        self.offset().is_some_and(|first| first < self.finished_to)
    }

    /// Whether messages were overtaken, and are buffered or in progress. Deferred ones are no longer pulled.
    fn may_close_gap(&self) -> bool {
        !self.is_paused && self.has_gap() && self.unfinished.first() == self.offset()
    }

    /// Whether a draining queue may still need a receiver.
    pub(crate) fn needs_receiver(&self) -> bool {
        !self.is_paused && self.backlog.size().messages > 0 && (self.in_progress > 0 || self.may_close_gap())
    }

    /// Whether a message may begin, if a receiver asks for it.
    pub(crate) fn has_ready(&self) -> bool {
        !self.is_paused && self.backlog.peek().is_some()
    }

    /// When a message has last finished since the queue began to drain.
    pub(crate) const fn last_progress(&self) -> Option<Instant> {
        self.last_progress
    }

    /// What the next owner of the queue would get again.
    pub(crate) fn leftovers(&self) -> Leftovers {
        let overtaken = self.unfinished.len_below(self.finished_to);
        let repeated = match self.offset().filter(|first| self.deferred.has_touched(*first)) {
            // The number of dropped messages is not known.
            Some(first) => self.finished_to.max(first).abs_diff(first).saturating_sub(overtaken),
            None => self.unfinished.removed_after_first(),
        };
        Leftovers { unfinished: self.in_progress + self.backlog.count_below(self.finished_to), repeated }
    }

    pub(crate) fn has_lease(&self, now: Instant) -> bool {
        self.lease.is_none_or(|lease| lease.is_valid(now))
    }

    /// Has no effect once the lease has ended: another member may have had the queue meanwhile.
    pub(crate) fn renew(&mut self, lease: Lease, now: Instant) {
        if self.has_lease(now) {
            self.lease = Some(lease);
        }
    }
}

/// The offset of an unreadable record that lies before the position.
const NO_OFFSET: i64 = i64::MIN;
const TIME_RESOLUTION: Duration = Duration::from_secs(1);
const MAX_BEGIN_TIMES: usize = 1_024;
const RESET_GRACE: Duration = Duration::from_secs(5);
