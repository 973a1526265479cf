//! The steps by which a member gives up a queue.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{member::Member, owned_queue::OwnedQueue};

/// A queue in the assignment of a member. Its drop removes it from there.
pub(super) struct Holding {
    member: Arc<Member>,
    pub(super) queue: Arc<OwnedQueue>,
    /// Whether the broker has granted the lock. An unordered member may take a queue without it.
    pub(super) is_locked: bool,
    /// Whether the queue is in the share of the member.
    pub(super) is_wanted: bool,
    /// Whether another member may have taken the queue. A commit could set that one back.
    pub(super) is_lost: bool,
    stop_at: Option<Instant>,
    released_at: Option<Instant>,
    /// The offset to commit, and since when it has stood still before an unfinished message.
    standing: (Option<i64>, Instant),
}

impl Holding {
    pub(super) fn new(member: Arc<Member>, queue: Arc<OwnedQueue>, is_locked: bool) -> Self {
        member.add(&queue);
        queue.topic.metrics.assigned();
        Self {
            member,
            queue,
            is_locked,
            is_wanted: true,
            is_lost: false,
            stop_at: None,
            released_at: None,
            standing: (None, Instant::now()),
        }
    }

    pub(super) fn give_up(&mut self) {
        self.is_wanted = false;
        self.stop_at.get_or_insert_with(|| Instant::now() + self.member.settings.handover_timeout);
        self.queue.drain();
    }

    pub(super) fn lose(&mut self, cause: &str) {
        if !std::mem::replace(&mut self.is_lost, true) {
            self.queue.release();
            let (group, queue) = (&self.member.group, self.queue.name());
            tracing::warn!(%group, %queue, cause, "a member has lost a queue: the messages since its last commit are repeated");
        }
    }

    /// When the handlers are stopped, if the queue is being given up.
    fn stop_at(&self) -> Option<Instant> {
        self.stop_at.into_iter().chain(*self.member.stop_at.borrow()).min()
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.stop_at().is_some()
    }

    /// Releases the queue if it is drained or its time is up. Returns whether that has happened now.
    pub(super) fn advance(&mut self) -> bool {
        if !self.queue.has_lease() {
            self.lose("its lock was not renewed in time");
        }
        if self.released_at.is_some() {
            return false;
        }
        if let Some(stop_at) = self.stop_at() {
            self.queue.release_if_drained();
            if Instant::now() >= stop_at && !self.queue.released.is_cancelled() {
                self.stop();
            } else if self.queue.released.is_cancelled() && self.queue.has_paused_gap() {
                let (group, queue) = (&self.member.group, self.queue.name());
                tracing::warn!(%group, %queue, "a paused queue is released: messages that have overtaken others are repeated");
            }
        }
        self.warn_if_stuck();
        self.released_at = self.queue.released.is_cancelled().then(Instant::now);
        self.released_at.is_some()
    }

    fn stop(&self) {
        let (group, queue, unfinished) = (&self.member.group, self.queue.name(), self.queue.in_progress());
        self.queue.release();
        if self.member.closing.is_cancelled() {
            self.member.state().report.unfinished += unfinished;
        }
        let offset = self.queue.progress.position().1;
        tracing::warn!(%group, %queue, offset, unfinished, "a queue is released before its messages are finished: they are repeated");
    }

    fn warn_if_stuck(&mut self) {
        let (group, queue, offset) =
            (&self.member.group, self.queue.name(), self.queue.progress.position().1);
        if offset != self.standing.0 || self.queue.in_progress() == 0 {
            self.standing = (offset, Instant::now());
        } else if self.standing.1.elapsed() >= STUCK
            && self.member.client.log.is_due(&format!("stuck {group}"))
        {
            let age_ms = self.standing.1.elapsed().as_millis();
            tracing::warn!(%group, %queue, offset, age_ms, "a message is not finished and holds the offset of its queue");
        }
    }

    /// Whether nothing is left to wait for: the handlers have ended, and the offset is committed.
    pub(super) fn is_over(&self) -> bool {
        self.released_at.is_some_and(|at| {
            let is_committed = self.is_lost || self.queue.progress.is_committed() != Some(false);
            (self.queue.in_progress() == 0 || at.elapsed() >= STOP_LIMIT)
                && (is_committed || at.elapsed() >= COMMIT_LIMIT)
        })
    }

    pub(super) fn next_step(&self) -> Option<Instant> {
        if self.released_at.is_some() { Some(Instant::now() + STOP_LIMIT) } else { self.stop_at() }
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.queue.release();
        let mut state = self.member.state();
        state.owned.remove(self.queue.name());
        if self.member.closing.is_cancelled() {
            state.report.count_commit(&self.queue);
        }
        drop(state);
        self.queue.topic.metrics.revoked();
        self.member.released.notify_waiters();
    }
}

/// A stopped handler needs one poll to end. One that blocks its thread, or a message from `receive`, cannot be stopped.
const STOP_LIMIT: Duration = Duration::from_millis(100);
/// How long the last commit is repeated.
const COMMIT_LIMIT: Duration = Duration::from_secs(2);
const STUCK: Duration = Duration::from_secs(60);
