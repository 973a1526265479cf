//! An owned queue, from its acquisition to its last commit and removal.
//!
//! The member's *share* is the set of queues that it should own. A queue's [`Phase`] is stored in the buffer,
//! where the puller and the receivers see it. This file drives the changes:
//!
//! ```text
//!          give_up, or the member closes             advance: drained, or out of time
//! Active ────────────────────────────────▶ Draining ──────────────────────────────────▶ Released
//!   │  ▲                                     │  │                                        │   │
//!   │  └────────────────keep─────────────────┘  │                                        │   │
//!   └───────────────────────────────────────────┴──lose──▶ Lost ◀──────────lose──────────┘   │
//!                                                           │                                │
//!                                                           └──▶ removed ◀──remove_if_over───┘
//! ```
//!
//! | phase | pulls | delivers | commits |
//! |---|---|---|---|
//! | `Active` | yes | yes | yes |
//! | `Draining` | no | only messages that later ones have overtaken | yes |
//! | `Released` | no | no | yes, its last offset |
//! | `Lost` | no | no | no, because another member may own the queue |
//!
//! A queue's *lease* is the time for which the member trusts that it owns the queue. The assignment task
//! renews it along with the broker's lock, and the queue is lost if it expires. An unordered member renews
//! the lease even without the lock. A broadcasting member has no leases.
//!
//! A released or lost queue is removed after three waits, in this order: for its cancelled handlers, for the
//! application's `before_release` hook, and for its last commit. It never becomes active again. If it is
//! [still wanted](QueueOwnership::is_wanted), the assignment task acquires it anew.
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
        buffer::{Buffer, Leftovers, Phase, QueueState, Signal},
        fetcher::Queue,
    },
    group::member::Member,
    offsets::position::log_leftovers,
};

/// A queue that the member owns. Dropping this value only updates a metric. If the runtime shuts down, the
/// queue therefore stays in the buffer for the next task to adopt.
///
/// The queue must stay in the buffer until `remove_if_over` removes it, because nothing else ends the
/// ownership. The reads of its state, which return `None` for a removed queue, are thus expected to succeed.
pub(super) struct QueueOwnership {
    member: Arc<Member>,
    pub(super) queue: Queue,
    /// Whether the broker has granted the lock. An unordered member may take a queue without it.
    pub(super) is_locked: bool,
    /// When the queue left the share. `None` while it is in the share.
    given_up_at: Option<Instant>,
    /// Set while the member is closed and no receiver takes the queue's next message.
    untaken: Option<Untaken>,
    /// When [`advance`](Self::advance) first saw the queue released or lost.
    released_at: Option<Instant>,
    /// The call of `before_release`, if configured. It starts once the released queue's handlers have
    /// finished, or [`STOP_LIMIT`] after the release.
    hook: Option<ReleaseHook>,
    /// Whether the last commit of a shutdown has timed out, and has been given one more attempt.
    pub(super) repeats_commit: bool,
    progress: OffsetProgress,
}

/// A wait for a receiver to take a message from a closed member. The application may have stopped receiving,
/// so the wait is limited to [`RECEIVER_WAIT`].
#[derive(Clone, Copy)]
struct Untaken {
    since: Instant,
    /// The state of the receivers when the wait began.
    receivers: IdleReceivers,
}

/// The last time that no unfinished message was stalling the queue's offset.
struct OffsetProgress {
    /// The offset to commit at that time. `None` if the queue had not started.
    offset: Option<i64>,
    at: Instant,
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
    /// Whether the broker has not confirmed the last offset.
    pub(super) lacks_commit: bool,
    /// Why the commit failed or could not be sent.
    pub(super) commit_error: Option<Arc<str>>,
    /// Whether a handler or the application is still processing a message.
    pub(super) has_running_message: bool,
}

impl QueueOwnership {
    pub(super) fn new(member: Arc<Member>, queue: Queue, is_locked: bool) -> Self {
        member.metrics[queue.id.topic].assigned();
        Self {
            member,
            queue,
            is_locked,
            given_up_at: None,
            untaken: None,
            released_at: None,
            hook: None,
            repeats_commit: false,
            progress: OffsetProgress { offset: None, at: Instant::now() },
        }
    }

    /// Whether the queue is in the member's share.
    pub(super) const fn is_wanted(&self) -> bool {
        self.given_up_at.is_none()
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
        self.given_up_at.get_or_insert_with(Instant::now);
        self.queue.update(|state| state.advance(Phase::Draining));
    }

    /// Cancels the hand-over, because the queue is back in the share. A queue that was already released is
    /// acquired again after its removal.
    pub(super) fn keep(&mut self) {
        self.given_up_at = None;
        self.queue.fetcher.update(|buffer| buffer.reactivate(self.queue.id));
    }

    /// Stops delivering and committing, because another member may own the queue by now.
    pub(super) fn lose(&self, cause: &str) {
        // The cause persists until the removal, and is logged only once.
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

    /// Returns the deadline for releasing the queue, if it is being given up or the member is closed. It is
    /// the earliest of the hand-over timeout, the wait for a receiver, and the deadline of the shutdown.
    fn stop_at(&self) -> Option<Instant> {
        let since =
            match (self.given_up_at, self.queue.read(|state| state.lifecycle.last_progress()).flatten()) {
                // The next owner of an ordered queue waits for the lock indefinitely, so each finished
                // message restarts the timeout.
                (Some(at), Some(finished_at)) if self.member.needs_locks() => Some(at.max(finished_at)),
                (at, _) => at,
            };
        let handover = since.map(|since| since + self.member.settings.handover_timeout);
        let untaken = self.untaken.map(|untaken| untaken.since + RECEIVER_WAIT);
        [handover, untaken, *self.member.stop_at.borrow()].into_iter().flatten().min()
    }

    /// Tracks how long the queue has had a deliverable message while the receivers stayed `idle`.
    fn watch_receivers(&mut self, idle: Option<IdleReceivers>, now: Instant) {
        self.untaken = match (idle, self.untaken) {
            // The member is open, or a receiver is at work.
            (None, _) => None,
            // The queue has no message that a receiver could take.
            _ if self.queue.read(QueueState::has_ready) != Some(true) => None,
            // No message has finished since the last check, so the same wait continues.
            (Some(idle), Some(untaken)) if idle == untaken.receivers => Some(untaken),
            (Some(idle), _) => Some(Untaken { since: now, receivers: idle }),
        };
    }

    /// Checks the lease, releases the queue if it has drained or its deadline has passed, and warns of a
    /// stalled offset.
    pub(super) fn advance(&mut self, idle: Option<IdleReceivers>, now: Instant) {
        // `has_lease` does not depend on `is_locked`, and is true for a queue that needs no lease.
        if self.queue.read(|state| state.has_lease(now)) == Some(false) {
            self.lose("its lock was not renewed in time");
        }
        if self.released_at.is_some() {
            // Only `remove_if_over` has work left.
            return;
        }
        self.watch_receivers(idle, now);
        if let Some(stop_at) = self.stop_at() {
            self.release_if_due(stop_at, now);
        }
        let Some((phase, offset, in_progress)) =
            self.queue.read(|state| (state.phase(), state.offset(), state.lifecycle.in_progress()))
        else {
            // The queue is missing from the buffer, which is not expected while it is owned.
            return;
        };
        if phase >= Phase::Released {
            // This includes a lost queue.
            self.released_at = Some(now);
        }
        let group = &self.member.group;
        let queue = &self.queue.name;
        if offset != self.progress.offset || in_progress == 0 {
            // The offset has moved, or no message in progress can be stalling it.
            self.progress = OffsetProgress { offset, at: now };
        } else if now - self.progress.at >= STALL_WARNING
            && self.member.client.log.is_due(&format!("stuck {group}"))
        {
            let age_ms = (now - self.progress.at).as_millis();
            tracing::warn!(
                event = "offset_blocked_by_message", %group, %queue, offset, age_ms,
                "an unfinished message is blocking the offset commits of its queue"
            );
        }
    }

    /// Releases the queue if it has drained or `stop_at` has passed, and warns of messages that the next
    /// owner will get again.
    fn release_if_due(&self, stop_at: Instant, now: Instant) {
        let release = |buffer: &mut Buffer| {
            let state = buffer.get(self.queue.id)?;
            if now < stop_at && !state.is_drained() {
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

    /// Removes a released queue once its cancelled handlers have stopped or had [`STOP_LIMIT`] to do so,
    /// `before_release` has completed, and the offset is committed. Returns `None` until then. No commit is
    /// sent after the removal.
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
        let has_shutdown_time = self.member.stop_at.borrow().is_some_and(|stop_at| now < stop_at);
        // The rest of the shutdown's time is needed for the unlock.
        let abandons_commit = self.repeats_commit && !has_shutdown_time;
        self.queue.fetcher.update(|buffer| {
            // The commit task enforces this limit itself, because it may retry without a gap in which this
            // task could remove the queue.
            buffer.update(self.queue.id, |state| state.stored.retry_until(released_at + COMMIT_LIMIT));
            let state = buffer.get(self.queue.id)?;
            // A lost queue must not be committed, so it does not wait for a commit.
            let lacks_commit = state.phase() != Phase::Lost && state.is_committed() == Some(false);
            let has_running_message = state.lifecycle.in_progress() > 0;
            if state.stored.is_committing() && !abandons_commit {
                // The unlock must not overtake the commit.
                return None;
            }
            if lacks_commit && !state.stored.has_given_up() && !abandons_commit {
                // The commit task will try again.
                return None;
            }
            if lacks_commit && state.stored.has_timed_out() && has_shutdown_time && !self.repeats_commit {
                // One timeout outlasts `COMMIT_LIMIT`, so a short stall of the broker would cost the commit.
                self.repeats_commit = true;
                buffer.update(self.queue.id, |state| {
                    state.stored.allow_attempt();
                    state.signal(Signal::CommitNow);
                });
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
            // A handler that does not stop, or a commit that is given up, sends no signal, so poll.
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
