//! The progress of a consumer in one queue.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use tokio::{sync::Notify, time::Instant};

use super::{position::QueuePosition, unacked::UnackedOffsets};
use crate::message::queue::MessageQueue;

/// A queue of a consumer: where the next pull begins, and which messages are not acked.
///
/// The offset to commit is that of the first message that is not acked. If all are acked, it is that of the next message to hand out.
#[derive(Debug)]
pub(crate) struct AssignedQueue {
    pub(crate) queue: MessageQueue,
    state: Mutex<QueueState>,
    /// Notified when pulls have to begin elsewhere, and when they may begin again.
    changed: Notify,
}

/// Where pulls begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PullStart {
    /// At the offset that the group has committed.
    Committed,
    At(QueuePosition),
}

/// A series of pulls without an interruption by a seek or a pause. Later ones have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PullSeries(u64);

/// The last message that was pulled since the last seek.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastMessage {
    pub(crate) offset: i64,
    pub(crate) stored_at: SystemTime,
}

/// A message that was received and not acked, see [`PullConsumer::oldest_unacked`](crate::PullConsumer::oldest_unacked).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnackedMessage {
    /// Its queue.
    pub queue: MessageQueue,
    /// Its offset, which the committed offset of the queue does not pass.
    pub offset: i64,
    /// The time since it was received. It is up to a second too long, or more behind a thousand other such messages.
    pub age: Duration,
}

#[derive(Debug)]
struct QueueState {
    series: PullSeries,
    /// The series that began with the last seek. Acks of messages from earlier ones no longer count.
    since_seek: PullSeries,
    next_pull: PullStart,
    /// Whether the consumer pulls the queue. It can be moved and paused before that.
    is_assigned: bool,
    is_paused: bool,
    /// Whether this series has ended because the queue does not have the offset.
    has_failed: bool,
    /// The offset of the next message to hand out. `None` until it is known.
    next_message: Option<i64>,
    /// The number of buffered messages of this series.
    buffered: usize,
    unacked: UnackedOffsets,
    /// The offset that the broker has. `None` if it is not known.
    committed: Option<i64>,
    /// Whether the offset is committed again although it has not changed. One that was only read is not: it may be that of another member,
    /// which has moved on since.
    is_repeated: bool,
    last_message: Option<LastMessage>,
    /// The first message that was dropped without an ack.
    dropped: Option<i64>,
}

impl AssignedQueue {
    pub(crate) const fn new(queue: MessageQueue) -> Self {
        let state = QueueState {
            series: PullSeries(0),
            since_seek: PullSeries(0),
            next_pull: PullStart::Committed,
            is_assigned: false,
            is_paused: false,
            has_failed: false,
            next_message: None,
            buffered: 0,
            unacked: UnackedOffsets::new(),
            committed: None,
            is_repeated: false,
            last_message: None,
            dropped: None,
        };
        Self { queue, state: Mutex::new(state), changed: Notify::const_new() }
    }

    /// Assigns the queue to the consumer, and waits until messages may be pulled. Returns where to begin.
    pub(crate) async fn next_pull(&self) -> (PullSeries, PullStart) {
        loop {
            let changed = self.changed.notified();
            {
                let mut state = self.state();
                state.is_assigned = true;
                if !state.is_paused && !state.has_failed {
                    return (state.series, state.next_pull);
                }
            }
            changed.await;
        }
    }

    /// Waits for the end of `series`.
    pub(crate) async fn ended(&self, series: PullSeries) {
        loop {
            let changed = self.changed.notified();
            if self.state().series != series {
                return;
            }
            changed.await;
        }
    }

    /// Sets the offset at which `series` begins, and the one that the broker has for the group.
    pub(crate) fn begin(&self, series: PullSeries, offset: i64, committed: Option<i64>) {
        let mut state = self.state();
        if state.series == series {
            state.next_pull = PullStart::At(QueuePosition::Offset(offset));
            state.next_message = Some(offset);
            state.committed = committed.or(state.committed);
            // Version 4 may say 0 without storing it, and refuses a reset until each queue has an offset.
            state.is_repeated |= committed == Some(0);
        }
    }

    /// Adds the result of a pull of `series`: the number of messages for the buffer, and the offset for the next pull. Returns false if the series
    /// has ended, so that the messages are not needed.
    pub(crate) fn add(
        &self,
        series: PullSeries,
        messages: usize,
        next_offset: i64,
        last: Option<LastMessage>,
    ) -> bool {
        let mut state = self.state();
        if state.series != series {
            return false;
        }
        state.next_pull = PullStart::At(QueuePosition::Offset(next_offset));
        state.buffered += messages;
        state.last_message = last.or(state.last_message);
        state.skip_filtered();
        true
    }

    /// Ends the pulls of `series`, because the queue does not have the offset. Messages that were pulled before are still handed out.
    pub(crate) fn fail(&self, series: PullSeries) {
        let mut state = self.state();
        state.has_failed |= state.series == series;
    }

    /// The series that began with the last seek, and the offset to commit.
    pub(crate) fn position(&self) -> (PullSeries, Option<i64>) {
        let state = self.state();
        (state.since_seek, state.offset())
    }

    /// Whether `series` has not ended.
    pub(crate) fn is_current(&self, series: PullSeries) -> bool {
        self.state().series == series
    }

    /// Marks a message of `series` as handed out. Returns false if it may not be, because the series has ended, or the message comes before the
    /// position: a batch that is stored as one record is returned as a whole.
    pub(crate) fn hand_out(&self, series: PullSeries, offset: i64, now: Instant) -> bool {
        let mut state = self.state();
        if state.series != series {
            return false;
        }
        state.buffered -= 1;
        let is_next = state.next_message.is_none_or(|next| next <= offset);
        if is_next {
            state.unacked.push(offset, now);
            state.next_message = Some(offset.saturating_add(1));
        }
        state.skip_filtered();
        is_next
    }

    /// Marks a message as processed.
    pub(crate) fn ack(&self, series: PullSeries, offset: i64) {
        let mut state = self.state();
        if series >= state.since_seek {
            state.unacked.remove(offset);
        }
    }

    /// Records that a message can no longer be acked.
    pub(crate) fn drop_unacked(&self, series: PullSeries, offset: i64) {
        let mut state = self.state();
        if series >= state.since_seek {
            state.dropped = Some(state.dropped.map_or(offset, |first| first.min(offset)));
        }
    }

    /// The first message that is not acked, and whether it was dropped.
    pub(crate) fn first_unacked(&self) -> Option<(UnackedMessage, bool)> {
        let state = self.state();
        let (offset, age) = (state.unacked.first()?, state.unacked.first_received()?.elapsed());
        Some((UnackedMessage { queue: self.queue.clone(), offset, age }, state.dropped == Some(offset)))
    }

    pub(crate) fn last_message(&self) -> Option<LastMessage> {
        self.state().last_message
    }

    pub(crate) fn has_buffered(&self) -> bool {
        self.state().buffered > 0
    }

    /// Continues at `position`. Buffered messages are dropped, and acks of earlier messages no longer count.
    pub(crate) fn seek(&self, position: QueuePosition) {
        self.state().seek(position);
        self.changed.notify_waiters();
    }

    /// Continues at the offset that an operator has chosen.
    pub(crate) fn reset(&self, next_offset: i64) {
        let mut state = self.state();
        let offset = state.offset();
        state.seek(QueuePosition::Offset(next_offset));
        state.committed = None;
        drop(state);
        self.changed.notify_waiters();
        self.log_move(offset, next_offset, "reset");
    }

    /// Goes back to `next_offset`, or to the first message that is not acked if that comes earlier. Has no effect if `series` has ended.
    pub(crate) fn rewind(&self, series: PullSeries, next_offset: i64) {
        let mut state = self.state();
        if state.series != series {
            return;
        }
        let (offset, next_offset) =
            (state.next_message, state.offset().map_or(next_offset, |first| first.min(next_offset)));
        state.seek(QueuePosition::Offset(next_offset));
        drop(state);
        self.changed.notify_waiters();
        self.log_move(offset, next_offset, "truncated");
    }

    /// Passes messages that the broker has deleted. Returns false if `series` has ended.
    pub(crate) fn skip(&self, series: PullSeries, next_offset: i64) -> bool {
        let offset = self.state().next_message;
        let is_current = self.add(series, 0, next_offset, None);
        if is_current {
            self.state().last_message = None;
            self.log_move(offset, next_offset, "deleted");
        }
        is_current
    }

    fn log_move(&self, offset: Option<i64>, next_offset: i64, cause: &str) {
        tracing::warn!(queue = %self.queue, offset, next_offset, cause, "a consumer continues at another offset of a queue");
    }

    /// Ends the pulls until [`resume`](Self::resume). Buffered messages are dropped, and pulled again then.
    pub(crate) fn pause(&self) {
        self.pause_before(None);
    }

    /// The same, and takes back the messages that were handed out from this one on.
    pub(crate) fn pause_before(&self, message: Option<(PullSeries, i64)>) {
        let mut state = self.state();
        if let Some((series, offset)) = message
            && series >= state.since_seek
        {
            state.unacked.truncate(offset);
            state.next_message = Some(offset);
        }
        state.is_paused = true;
        let next_pull = match state.next_message {
            Some(offset) => PullStart::At(QueuePosition::Offset(offset)),
            None => state.next_pull,
        };
        state.begin_series(next_pull);
        drop(state);
        self.changed.notify_waiters();
    }

    pub(crate) fn resume(&self) {
        self.state().is_paused = false;
        self.changed.notify_waiters();
    }

    /// The offset to commit, unless the broker has it. It counts as unknown there until [`committed`](Self::committed).
    pub(crate) fn take_uncommitted(&self) -> Option<i64> {
        let mut state = self.state();
        let offset = state.offset()?;
        if state.committed == Some(offset) {
            return None;
        }
        (state.committed, state.is_repeated) = (None, true);
        Some(offset)
    }

    /// The same for an offset that the broker has confirmed, and may have lost since.
    pub(crate) fn take_repeated(&self) -> Option<i64> {
        let mut state = self.state();
        let offset = state.offset().filter(|_| state.is_repeated)?;
        state.committed.take().map(|_| offset)
    }

    /// Makes the offset part of the next commit, because the broker may have been killed.
    pub(crate) fn doubt_commit(&self) {
        self.state().committed = None;
    }

    /// The broker has confirmed `offset`.
    pub(crate) fn committed(&self, offset: i64) {
        self.state().committed = Some(offset);
    }

    /// Whether the broker has the offset to commit. `None` if there is none.
    pub(crate) fn is_committed(&self) -> Option<bool> {
        let state = self.state();
        Some(Some(state.offset()?) == state.committed)
    }

    /// Whether the consumer pulls the queue.
    pub(crate) fn is_assigned(&self) -> bool {
        self.state().is_assigned
    }

    /// The number of messages that were handed out and not acked.
    pub(crate) fn unacked(&self) -> u64 {
        self.state().unacked.len()
    }

    /// The lowest and the highest offset among them.
    pub(crate) fn unacked_bounds(&self) -> Option<(i64, i64)> {
        let state = self.state();
        state.unacked.first().zip(state.unacked.last())
    }

    fn state(&self) -> MutexGuard<'_, QueueState> {
        // No code that can panic runs under the lock while the state is inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl QueueState {
    /// The offset to commit. `None` if it is not known yet, or the queue belongs to another consumer.
    fn offset(&self) -> Option<i64> {
        self.unacked.first().or(self.next_message).filter(|_| self.is_assigned)
    }

    fn seek(&mut self, position: QueuePosition) {
        self.begin_series(PullStart::At(position));
        self.since_seek = self.series;
        self.unacked = UnackedOffsets::new();
        (self.last_message, self.dropped) = (None, None);
        self.next_message = match position {
            QueuePosition::Offset(offset) => Some(offset),
            QueuePosition::Earliest | QueuePosition::Latest | QueuePosition::Time(_) => None,
        };
    }

    fn begin_series(&mut self, next_pull: PullStart) {
        self.series = PullSeries(self.series.0 + 1);
        self.next_pull = next_pull;
        self.has_failed = false;
        self.buffered = 0;
    }

    /// Without buffered messages, the next one to hand out comes from the next pull. Those in between did not pass the filter.
    fn skip_filtered(&mut self) {
        if let (0, PullStart::At(QueuePosition::Offset(next))) = (self.buffered, self.next_pull) {
            self.next_message = self.next_message.max(Some(next));
        }
    }
}

#[cfg(test)]
mod tests;
