//! The task that acquires, keeps and releases a member's queues at one broker.
//!
//! The main task (`rebalance.rs`) spawns one [`BrokerAssignment`] per broker, and sends it each [`Change`] of
//! the member's *share*, the queues that the member should own. A queue then goes through these steps:
//!
//! 1. As a [`PendingQueue`], it waits for the previous owner to unlock it.
//! 2. As a [`QueueOwnership`], it is read by a puller task. Each lock renewal extends its [`QueueLease`], the
//!    time for which the member trusts that it owns the queue.
//! 3. After leaving the share, it drains, and the commit task commits its last offset.
//! 4. It is removed from the buffer and unlocked.
//!
//! An ordered member (`Member::needs_locks`) never reads a queue without its lock. For an unordered member
//! the lock is advisory, and only prevents duplicates during a hand-over.
//!
//! This task sends locks and unlocks sequentially, and unlocks a queue only after its last commit, so these
//! requests cannot overtake each other. With one task per broker, a slow broker does not delay the others.

mod locks;
mod ownership;
mod pending;
mod release_hook;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use rocketmq_transport::{Excerpt, PendingRequestOwner};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tokio_util::task::task_tracker::TaskTrackerToken;

pub(super) use self::pending::PendingQueue;
use self::{
    locks::Locks,
    ownership::{IdleReceivers, QueueOwnership},
    pending::WithoutLock,
};
use super::{
    builder::QueueHook,
    member::{Member, Presence},
};
use crate::{
    consumer::{
        fetch::{
            buffer::IfMoved,
            buffer::{LOCK_LIFE, QueueLease},
            commit, puller,
        },
        settings::guarded,
    },
    message::queue::MessageQueue,
    protocol::route::BrokerData,
    runtime::{futures::boxed, tasks::joined},
};

/// A change in the share of a member.
pub(super) enum Change {
    Take(Box<PendingQueue>),
    GiveUp(MessageQueue),
}

/// The task for the queues of one broker. A queue of the share is first `pending`, and then `owned` until it
/// is released.
pub(super) struct BrokerAssignment {
    member: Arc<Member>,
    broker: Arc<str>,
    locks: Locks,
    pending: BTreeMap<MessageQueue, PendingQueue>,
    owned: BTreeMap<MessageQueue, QueueOwnership>,
    /// The commit task, and the puller of each queue. Dropping the set aborts them when `run` returns.
    tasks: JoinSet<()>,
    /// The connection of the last renewal. A new connection may mean that the broker has restarted and lost
    /// its locks.
    connection: Option<PendingRequestOwner>,
    next_renewal: Instant,
    /// Keeps a closed member from leaving its group.
    stays_in_group: Option<TaskTrackerToken>,
}

impl BrokerAssignment {
    pub(super) fn new(member: Arc<Member>, broker: Arc<str>, stays_in_group: TaskTrackerToken) -> Self {
        Self {
            stays_in_group: Some(stays_in_group),
            locks: Locks::new(Arc::clone(&member), Arc::clone(&broker)),
            pending: BTreeMap::new(),
            owned: BTreeMap::new(),
            tasks: JoinSet::new(),
            connection: None,
            next_renewal: Instant::now(),
            member,
            broker,
        }
    }

    /// Applies `changes` until the member is closed and all its queues are released.
    pub(super) async fn run(mut self, mut changes: mpsc::UnboundedReceiver<Vec<Change>>) {
        let mut stop_at = self.member.stop_at.subscribe();
        let signals = self.member.fetcher.broker(&self.broker);
        self.tasks.spawn(boxed(commit::run(Arc::clone(&self.member.fetcher), Arc::clone(&self.broker))));
        self.adopt();
        loop {
            let is_closed = stop_at.borrow_and_update().is_some();
            while let Ok(more) = changes.try_recv() {
                self.apply(more);
            }
            let idle = IdleReceivers::of(&self.member);
            for owned in self.owned.values_mut() {
                owned.advance(idle, Instant::now());
            }
            self.remove_released();
            if is_closed {
                // A lock request may have been granted without a response, so pending queues are unlocked
                // too.
                for queue in mem::take(&mut self.pending).into_keys() {
                    self.locks.abandon(queue);
                }
                if self.owned.is_empty() {
                    return self.locks.close().await;
                }
                if self.owned.values().all(|owned| owned.repeats_commit) {
                    // The queues at other brokers have no owner until the member has left. These queues stay
                    // locked until their commits end.
                    self.stays_in_group.take();
                }
            }
            self.locks.unlock().await;
            // A closed member needs its locks only while a queue is draining or `before_release` is running.
            if !is_closed || self.owned.values().any(QueueOwnership::is_in_use) {
                self.renew().await;
            }
            // A change that arrived during the requests above may revoke a pending queue, so apply it first.
            if changes.is_empty() {
                self.acquire().await;
            }
            tokio::select! {
                Some(more) = changes.recv() => self.apply(more),
                // Another task has made progress on a hand-over, such as the last commit or `before_release`.
                () = signals.progress.notified() => {}
                _ = stop_at.changed() => {}
                () = sleep_until(self.next_step()) => {}
            }
        }
    }

    /// Takes over the queues of an earlier task whose runtime has shut down. Their positions and leases are
    /// still in the buffer.
    fn adopt(&mut self) {
        for queue in self.member.fetcher.queues(|queue| *queue.name.broker() == *self.broker) {
            // The broker may still hold the earlier task's long poll.
            queue.update(|state| state.stored.record_outage(Instant::now()));
            self.tasks.spawn(puller::run(queue.clone()));
            let name = queue.name.clone();
            let mut owned = QueueOwnership::new(Arc::clone(&self.member), queue, self.member.needs_locks());
            owned.keep();
            self.owned.insert(name, owned);
        }
    }

    fn apply(&mut self, changes: Vec<Change>) {
        for change in changes {
            match change {
                Change::Take(pending) => match self.owned.get_mut(&pending.queue) {
                    // The queue has returned to the share during its hand-over.
                    Some(owned) => owned.keep(),
                    None => drop(self.pending.insert(pending.queue.clone(), *pending)),
                },
                Change::GiveUp(queue) => match self.owned.get_mut(&queue) {
                    // This only starts the hand-over. `remove_released` completes it.
                    Some(owned) => owned.give_up(),
                    None => {
                        self.pending.remove(&queue);
                        // The broker may have granted the lock even though the queue was still pending.
                        self.locks.abandon(queue);
                    }
                },
            }
        }
    }

    /// Returns when the loop must run again if nothing wakes it.
    fn next_step(&self) -> Instant {
        let steps = self.owned.values().filter_map(QueueOwnership::next_step);
        steps
            .chain(self.pending.values().map(|pending| pending.next_attempt))
            .fold(Instant::now() + LOCK_CHECK_INTERVAL, Instant::min)
    }

    /// Removes the queues that are released and committed, and marks their locks for the next unlock.
    fn remove_released(&mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            joined(ended);
        }
        let member = &self.member;
        let now = Instant::now();
        let mut revoked = Vec::new();
        let mut uncommitted = 0;
        let mut first_error = None;
        self.owned.retain(|queue, owned| {
            let Some(removed) = owned.remove_if_over(now) else { return true };
            if removed.lacks_commit {
                uncommitted += 1;
                first_error = first_error.take().or(removed.commit_error);
            }
            // Let the lock expire, so that the next owner does not start while this ordered message is
            // still being processed.
            let keeps_lock = member.needs_locks() && removed.has_running_message;
            if !keeps_lock {
                self.locks.abandon(queue.clone());
            }
            if owned.is_wanted() && !member.fetcher.closing.is_cancelled() {
                // The queue was lost, or returned to the share after its release, so acquire it again.
                self.pending
                    .insert(queue.clone(), PendingQueue::new(member, queue.clone(), owned.queue.id.topic));
            }
            revoked.push(queue.clone());
            false
        });
        if uncommitted > 0 {
            let group = &self.member.group;
            let broker = Excerpt::name(&self.broker);
            tracing::warn!(
                event = "final_commit_failed", %group, %broker, queues = uncommitted,
                cause = self.member.fetcher.store.file.is_some().then_some("file"),
                error = first_error.map(tracing::field::display),
                "queues were released without their final offset commit; messages will be redelivered"
            );
        }
        self.announce("on_revoked", self.member.settings.on_revoked.as_ref(), &revoked);
    }

    /// Renews the locks of the owned queues, at intervals and after a new connection.
    async fn renew(&mut self) {
        let connection =
            self.locks.master().and_then(|master| self.member.client.transport.generation(&master));
        let has_reconnected = mem::replace(&mut self.connection, connection) != connection;
        if self.member.is_broadcast() {
            // A broadcasting member takes no locks.
            return;
        }
        if !has_reconnected && Instant::now() < self.next_renewal {
            return;
        }
        let queues =
            Vec::from_iter(self.owned.iter().filter(|(_, it)| !it.is_lost()).map(|(queue, _)| queue.clone()));
        if queues.is_empty() {
            return;
        }
        let lease = QueueLease::begin();
        let wanted = queues.len();
        let locked = self.locks.lock(queues).await;
        let interval = match &locked {
            Ok(locked) if locked.len() == wanted => RENEWAL_INTERVAL,
            // A queue may have been taken while a dead member still owned its lock. Get that lock as soon as
            // it expires, or the next owner would not wait for this member.
            Ok(_) => LOCK_CHECK_INTERVAL,
            // An early retry would fail the same way.
            Err(error) if error.is_permanent() => RENEWAL_INTERVAL,
            Err(_) => LOCK_CHECK_INTERVAL,
        };
        self.next_renewal = Instant::now() + interval;
        for (queue, owned) in self.owned.iter_mut() {
            match &locked {
                Ok(locked) if locked.contains(queue) => owned.is_locked = true,
                Ok(_) if owned.is_locked => {
                    owned.lose("another member has its lock");
                    continue;
                }
                // An ordered member needs a confirmed lock. `QueueOwnership::advance` gives the queue up once
                // its lease expires.
                Err(_) if self.member.needs_locks() => continue,
                // An unordered member can work without the lock, so its lease expires only if its process is
                // suspended.
                Ok(_) | Err(_) => {}
            }
            owned.queue.update(|state| state.renew(lease, Instant::now()));
        }
    }

    /// Requests the locks of the pending queues, and starts pulling the queues that the member may take.
    async fn acquire(&mut self) {
        if self.pending.values().all(|pending| Instant::now() < pending.next_attempt) {
            return;
        }
        self.break_locks().await;
        let lease = QueueLease::begin();
        let queues = self.pending.keys().cloned();
        let locked = if self.member.is_broadcast() {
            // A broadcasting member reads every queue, without locks.
            Ok(queues.collect::<BTreeSet<_>>())
        } else {
            self.locks.lock(queues.collect()).await
        };
        let member = &self.member;
        // The round trips needed to read all offsets at this broker, given the limit on concurrent reads.
        let rounds = (self.pending.len() + self.owned.len()) / member.client.reads.max();
        let mut taken = Vec::new();
        let mut pulls = Vec::new();
        self.pending.retain(|name, pending| {
            let is_locked = match &locked {
                Ok(locked) => {
                    pending.answered(lease.began.elapsed(), rounds);
                    locked.contains(name)
                }
                Err(_) => false,
            };
            if !is_locked && pending.not_locked(member, locked.as_ref().err()) == WithoutLock::Wait {
                // The queue stays pending until its next attempt.
                return true;
            }
            if member.client.routes.reader(name.topic(), name.broker(), BrokerData::MASTER).is_none() {
                // The route has no server at which the queue could be read.
                pending.lacks_server();
                return true;
            }
            let Some(queue) = member.fetcher.assign(name.clone(), pending.topic, IfMoved::Wait) else {
                // The queue has moved here. It starts after its last commit under the former name.
                pending.postpone();
                return true;
            };
            if !member.is_broadcast() {
                queue.update(|state| state.renew(lease, Instant::now()));
            }
            pulls.push(puller::run(queue.clone()));
            self.owned.insert(name.clone(), QueueOwnership::new(Arc::clone(member), queue, is_locked));
            taken.push(name.clone());
            false
        });
        self.announce("on_assigned", member.settings.on_assigned.as_ref(), &taken);
        // Spawned only now, so that `on_assigned` runs before the first message is delivered.
        for pull in pulls {
            self.tasks.spawn(pull);
        }
    }

    /// Removes the advisory locks of members that have left the group. A member unlocks its queues before it
    /// leaves, so a lock that remains belongs to a crashed member.
    async fn break_locks(&mut self) {
        if self.member.needs_locks() {
            // An unlisted member may still be processing an ordered message, so its lock has to expire.
            return;
        }
        for id in self.departed().await {
            let due = self.pending.values().filter(|pending| pending.may_be_locked_by(&id));
            let queues: Vec<_> = due.map(|pending| pending.queue.clone()).collect();
            if !self.locks.unlock_for(&id, &queues).await {
                // The next call of `acquire` tries again.
                return;
            }
            for pending in self.pending.values_mut() {
                pending.record_unlock(&id);
            }
        }
    }

    /// Returns the members that have left the group and may own the lock of a pending queue.
    ///
    /// Checks with the broker first: a reconnecting member is briefly unlisted, and may return without a
    /// notification.
    async fn departed(&self) -> Vec<String> {
        let siblings = self.member.state().siblings.clone();
        let mut ids = Vec::new();
        for (id, presence) in siblings {
            let Presence::MissingSince(left_at) = presence else { continue };
            if left_at.elapsed() < RECONNECTION {
                // The member may only be reconnecting.
                continue;
            }
            if self.pending.values().any(|pending| pending.may_be_locked_by(&id)) {
                ids.push(id);
            }
        }
        if ids.is_empty() {
            return ids;
        }
        let Some(master) = self.locks.master() else { return Vec::new() };
        // The membership task reports a failing server, so the error is ignored here.
        let listed = self.member.list_at(&master).await.unwrap_or_default();
        for id in ids.iter().filter(|id| listed.contains(id)) {
            // The member is back. Wait for its locks as for any live member's, until the next rebalance
            // returns its queues to it.
            let mut state = self.member.state();
            state.siblings.insert(id.clone(), Presence::Listed);
            if let Some(notice) = state.notices.get(&master) {
                // Makes the membership task read the list now.
                notice.notify_one();
            }
        }
        if !listed.contains(&self.member.id) {
            // A list that lacks this member may lack other live members too.
            return Vec::new();
        }
        ids.retain(|id| !listed.contains(id));
        ids
    }

    /// Logs a change of the assignment, and calls the application's `hook`.
    fn announce(&self, event: &str, hook: Option<&QueueHook>, queues: &[MessageQueue]) {
        if !queues.is_empty() {
            tracing::debug!(group = %self.member.group, event, ?queues, "the assignment of a member has changed");
            if let Some(hook) = hook {
                guarded(&self.member.group, event, || hook(queues));
            }
        }
    }
}

/// How often locks are renewed. A [`QueueLease`] lasts half of [`LOCK_LIFE`], and must survive a missed
/// renewal.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
const _: () = assert!(2 * RENEWAL_INTERVAL.as_millis() < LOCK_LIFE.as_millis() / 2);
/// How often leases and the connection are checked, and failed requests are retried.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a reconnecting member may be missing from the member list.
const RECONNECTION: Duration = Duration::from_secs(1);
