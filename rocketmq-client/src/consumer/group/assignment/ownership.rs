//! An owned queue, from its acquisition to its last commit and removal. [`Phase`] lists the steps.
//!
//! On each iteration, the broker's assignment task calls [`QueueOwnership::advance`] and then
//! [`QueueOwnership::remove_if_over`]. Neither sends a request: the commit task in `fetch/commit.rs` commits,
//! and the assignment task unlocks.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::release_hook::ReleaseHook;
use crate::consumer::{
    delivery::receive::RECEIVER_WAIT,
    fetch::{
        buffer::{Buffer, Leftovers, Phase, QueueState},
        fetcher::Queue,
    },
    group::member::Member,
    offsets::position::log_leftovers,
};

/// A queue that the member owns. Dropping this value only updates a metric. If the runtime shuts down, the
/// queue therefore stays in the buffer for the next task to adopt.
pub(super) struct QueueOwnership {
    member: Arc<Member>,
    pub(super) queue: Queue,
    /// Whether the broker has granted the lock. An unordered member may take a queue without it.
    pub(super) is_locked: bool,
    /// Whether the queue is in the share of the member.
    pub(super) is_wanted: bool,
    /// When the queue left the share.
    given_up_at: Option<Instant>,
    /// Set while the member is closed and no receiver takes the queue's next message: when that wait began,
    /// and the receivers' state at that time.
    untaken: Option<(Instant, IdleReceivers)>,
    released_at: Option<Instant>,
    /// The call of `before_release`, if configured. It starts once the released queue's handlers have
    /// finished.
    hook: Option<ReleaseHook>,
    /// The offset to commit, and since when it has been stalled at an unfinished message.
    standing: (Option<i64>, Instant),
}

/// The state of a closed member in which no message of any queue is in progress.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct IdleReceivers {
    /// The number of finished messages across all queues. If it has grown, a receiver was active between two
    /// checks.
    finished: u64,
}

impl IdleReceivers {
    /// `None` if `member` is open, or has a message in progress.
    pub(super) fn of(member: &Member) -> Option<Self> {
        if !member.fetcher.closing.is_cancelled() {
            return None;
        }
        member.fetcher.window.read(|buffer| {
            if buffer.queues().any(|queue| queue.lifecycle.in_progress() > 0) {
                return None;
            }
            Some(Self { finished: buffer.queues().map(|state| state.lifecycle.finished()).sum() })
        })
    }
}

/// What was left of a queue when it was removed.
pub(super) struct Removed {
    pub(super) lacks_commit: bool,
    /// Why the commit failed or could not be sent.
    pub(super) commit_error: Option<Arc<str>>,
    pub(super) has_running_message: bool,
}

impl QueueOwnership {
    pub(super) fn new(member: Arc<Member>, queue: Queue, is_locked: bool) -> Self {
        member.metrics[queue.id.topic].assigned();
        Self {
            member,
            queue,
            is_locked,
            is_wanted: true,
            given_up_at: None,
            untaken: None,
            released_at: None,
            hook: None,
            standing: (None, Instant::now()),
        }
    }

    pub(super) fn is_lost(&self) -> bool {
        self.queue.read(QueueState::phase) == Some(Phase::Lost)
    }

    /// Whether the queue has not been released yet, or the application's hook still runs.
    pub(super) fn is_in_use(&self) -> bool {
        self.released_at.is_none() || self.hook.as_ref().is_some_and(ReleaseHook::is_running)
    }

    /// Starts the hand-over: the queue is no longer pulled, and drains.
    pub(super) fn give_up(&mut self) {
        self.is_wanted = false;
        self.given_up_at.get_or_insert_with(Instant::now);
        self.queue.update(|state| state.advance(Phase::Draining));
    }

    /// Cancels the hand-over, because the queue is back in the share. A queue that was already released is
    /// acquired again after its removal.
    pub(super) fn keep(&mut self) {
        self.is_wanted = true;
        self.given_up_at = None;
        self.queue.fetcher.update(|buffer| buffer.reactivate(self.queue.id));
    }

    /// Stops delivering and committing, because another member may own the queue by now.
    pub(super) fn lose(&self, cause: &str) {
        if !self.is_lost() {
            self.queue.fetcher.update(|buffer| buffer.advance(self.queue.id, Phase::Lost));
            let group = &self.member.group;
            let queue = &self.queue.name;
            tracing::warn!(
                event = "queue_lost", %group, %queue, cause,
                "this member has lost a queue; the messages since its last commit will be redelivered"
            );
        }
    }

    /// Returns the deadline for releasing the queue, if it is being given up.
    fn stop_at(&self) -> Option<Instant> {
        let since =
            match (self.given_up_at, self.queue.read(|state| state.lifecycle.last_progress()).flatten()) {
                // The next owner of an ordered queue waits for the lock indefinitely, so each finished
                // message restarts the timeout.
                (Some(at), Some(progress)) if self.member.needs_locks() => Some(at.max(progress)),
                (at, _) => at,
            };
        let handover = since.map(|since| since + self.member.settings.handover_timeout);
        let untaken = self.untaken.map(|(since, _)| since + RECEIVER_WAIT);
        [handover, untaken, *self.member.stop_at.borrow()].into_iter().flatten().min()
    }

    /// Tracks how long the queue has had a deliverable message while the receivers stayed `idle`.
    fn watch_receivers(&mut self, idle: Option<IdleReceivers>, now: Instant) {
        self.untaken = match (idle, self.untaken) {
            (None, _) => None,
            _ if self.queue.read(QueueState::has_ready) != Some(true) => None,
            // No message has finished since the last check, so the same wait continues.
            (Some(idle), Some((since, before))) if idle == before => Some((since, idle)),
            (Some(idle), _) => Some((now, idle)),
        };
    }

    /// Checks the lease, releases the queue if it has drained or its deadline has passed, and warns of a
    /// stalled offset.
    pub(super) fn advance(&mut self, idle: Option<IdleReceivers>, now: Instant) {
        if self.queue.read(|state| state.has_lease(now)) == Some(false) {
            self.lose("its lock was not renewed in time");
        }
        if self.released_at.is_some() {
            return;
        }
        self.watch_receivers(idle, now);
        if let Some(stop_at) = self.stop_at() {
            self.release(now >= stop_at);
        }
        let Some((phase, offset, in_progress)) =
            self.queue.read(|state| (state.phase(), state.offset(), state.lifecycle.in_progress()))
        else {
            return;
        };
        if phase >= Phase::Released {
            self.released_at = Some(now);
        }
        let group = &self.member.group;
        let queue = &self.queue.name;
        if offset != self.standing.0 || in_progress == 0 {
            self.standing = (offset, now);
        } else if now - self.standing.1 >= STALL_WARNING
            && self.member.client.log.is_due(&format!("stuck {group}"))
        {
            let age_ms = (now - self.standing.1).as_millis();
            tracing::warn!(
                event = "offset_blocked_by_message", %group, %queue, offset, age_ms,
                "an unfinished message is blocking the offset commits of its queue"
            );
        }
    }

    fn release(&self, is_time_up: bool) {
        let release = |buffer: &mut Buffer| {
            let state = buffer.get(self.queue.id)?;
            if !is_time_up && !state.is_drained() {
                return None;
            }
            let has_paused_gap = state.is_drained() && state.has_paused_gap();
            let offset = state.offset();
            Some((has_paused_gap, offset, buffer.advance(self.queue.id, Phase::Released)?))
        };
        let Some((has_paused_gap, offset, leftovers)) = self.queue.fetcher.update(release) else { return };
        let group = &self.member.group;
        let queue = &self.queue.name;
        let Leftovers { unfinished, repeated } = leftovers;
        if has_paused_gap {
            tracing::warn!(
                event = "paused_queue_released", %group, %queue, repeated,
                "a paused queue was released; messages that were finished out of order will be redelivered"
            );
        } else if unfinished + repeated > 0 {
            log_leftovers(group, queue, offset, unfinished, repeated);
        }
    }

    /// Removes a released queue once its cancelled handlers have stopped, `before_release` has completed, and
    /// the offset is committed. Returns `None` until then. No commit is sent after the removal.
    pub(super) fn remove_if_over(&mut self, now: Instant) -> Option<Removed> {
        let released_at = self.released_at?;
        if self.queue.read(|state| state.lifecycle.in_progress())? > 0 && now - released_at < STOP_LIMIT {
            // Give cancelled handlers a moment to stop.
            return None;
        }
        if self.hook.is_none() {
            self.hook = ReleaseHook::begin(&self.member, &self.queue);
        }
        if self.is_in_use() {
            // `before_release` is running in its own task, which signals its completion.
            return None;
        }
        self.queue.fetcher.update(|buffer| {
            // The commit task enforces this limit itself, because it may retry without a gap in which this
            // task could remove the queue.
            buffer.update(self.queue.id, |state| state.stored.retry_until(released_at + COMMIT_LIMIT));
            let state = buffer.get(self.queue.id)?;
            let lacks_commit = state.phase() != Phase::Lost && state.is_committed() == Some(false);
            let has_running_message = state.lifecycle.in_progress() > 0;
            if state.stored.is_committing() {
                // The unlock must not overtake the commit.
                return None;
            }
            if lacks_commit && !state.stored.has_given_up() {
                // The commit task will try again.
                return None;
            }
            let commit_error = state.stored.last_error();
            buffer.remove(self.queue.id);
            Some(Removed { lacks_commit, commit_error, has_running_message })
        })
    }

    /// Returns when the queue must be checked again if no signal arrives.
    pub(super) fn next_step(&self) -> Option<Instant> {
        let soon = Instant::now() + STOP_LIMIT;
        if self.released_at.is_some() {
            Some(soon)
        } else if self.queue.fetcher.closing.is_cancelled() {
            // There is no signal for receivers becoming idle, so poll.
            Some(self.stop_at().map_or(soon, |at| at.min(soon)))
        } else {
            self.stop_at()
        }
    }
}

impl Drop for QueueOwnership {
    fn drop(&mut self) {
        self.member.metrics[self.queue.id.topic].revoked();
    }
}

/// How long a released queue waits for its cancelled handlers, which need one more poll to stop. The wait is
/// limited because a handler that blocks its thread, or work on a message from `receive`, cannot be
/// cancelled.
const STOP_LIMIT: Duration = Duration::from_millis(100);
/// How long a failed last commit is retried.
const COMMIT_LIMIT: Duration = Duration::from_secs(2);
/// How long a message may stall the offset before a warning is logged.
const STALL_WARNING: Duration = Duration::from_secs(60);
