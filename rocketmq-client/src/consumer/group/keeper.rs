//! Taking, keeping and releasing the queues of one broker.
//!
//! One task sends the locks, commits and unlocks, one after the other. So none overtakes another, and no broker delays the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use rocketmq_transport::{Excerpt, PendingRequestOwner};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::{
    claim::Claim,
    holding::Holding,
    lease::Lease,
    locks::Locks,
    member::Member,
    owned_queue::{KeeperSignal, OwnedQueue},
    settings::{QueueHook, guarded},
    sink::BacklogSink,
};
use crate::{
    consumer::{error::ReceiveError, fetch::poll::QueuePuller},
    message::queue::MessageQueue,
    protocol::route::BrokerData,
    runtime::tasks::joined,
};

/// A change in the share of a member.
pub(super) enum Change {
    Take(Claim),
    GiveUp(MessageQueue),
}

pub(super) struct Keeper {
    member: Arc<Member>,
    broker: Arc<str>,
    signal: Arc<KeeperSignal>,
    locks: Locks,
    claims: BTreeMap<MessageQueue, Claim>,
    held: BTreeMap<MessageQueue, Holding>,
    pulls: JoinSet<Option<()>>,
    /// The connection of the last renewal. Behind another one, the broker may have lost locks and offsets.
    connection: Option<PendingRequestOwner>,
    next_renewal: Instant,
    next_commit: Instant,
    /// Whether the offsets of the queues that are given up are committed now.
    commits_leaving: bool,
}

impl Keeper {
    pub(super) fn new(member: Arc<Member>, broker: Arc<str>) -> Self {
        Self {
            locks: Locks::new(Arc::clone(&member), Arc::clone(&broker)),
            signal: Arc::default(),
            claims: BTreeMap::new(),
            held: BTreeMap::new(),
            pulls: JoinSet::new(),
            connection: None,
            next_renewal: Instant::now(),
            next_commit: Instant::now() + member.settings.commit_interval,
            commits_leaving: false,
            member,
            broker,
        }
    }

    /// Ends when the member is closed and its queues are released.
    pub(super) async fn run(mut self, mut changes: mpsc::UnboundedReceiver<Vec<Change>>) {
        let mut stop_at = self.member.stop_at.subscribe();
        loop {
            let is_closed = stop_at.borrow_and_update().is_some();
            while let Ok(more) = changes.try_recv() {
                self.apply(more);
            }
            self.held.values_mut().for_each(|holding| self.commits_leaving |= holding.advance());
            self.commit().await;
            self.remove_released();
            if is_closed {
                mem::take(&mut self.claims).into_keys().for_each(|queue| self.locks.abandon(queue));
            }
            if is_closed && self.held.is_empty() {
                return self.locks.close().await;
            }
            self.locks.unlock().await;
            self.renew().await;
            if changes.is_empty() {
                self.acquire().await;
            }
            tokio::select! {
                Some(more) = changes.recv() => self.apply(more),
                () = self.signal.woken.notified() => {}
                _ = stop_at.changed() => {}
                () = sleep_until(self.next_step()) => {}
            }
        }
    }

    fn apply(&mut self, changes: Vec<Change>) {
        for change in changes {
            match change {
                Change::Take(claim) => match self.held.get_mut(&claim.queue) {
                    // It is claimed again after its release.
                    Some(holding) => holding.is_wanted = true,
                    None => drop(self.claims.insert(claim.queue.clone(), claim)),
                },
                Change::GiveUp(queue) => match self.held.get_mut(&queue) {
                    Some(holding) => {
                        holding.give_up();
                        // A Java member reads the offset without waiting.
                        self.commits_leaving = true;
                    }
                    None => {
                        self.claims.remove(&queue);
                        self.locks.abandon(queue);
                    }
                },
            }
        }
    }

    fn next_step(&self) -> Instant {
        let steps = self
            .held
            .values()
            .filter_map(Holding::next_step)
            .chain(self.claims.values().map(|claim| claim.next_attempt));
        steps.fold(self.next_commit.min(Instant::now() + CHECK_INTERVAL), Instant::min)
    }

    /// Regular commits repeat unchanged offsets, because a broker that was killed has lost those that it had not saved.
    async fn commit(&mut self) {
        let (member, now) = (&self.member, Instant::now());
        let (is_regular, is_leaving) = (now >= self.next_commit, mem::take(&mut self.commits_leaving));
        if is_regular {
            self.next_commit = now + member.settings.commit_interval;
            self.signal.wants_commit.store(false, Relaxed);
        } else if self.signal.wants_commit.load(Relaxed) {
            self.next_commit = self.next_commit.min(now + EARLY_COMMIT);
        }
        let due =
            self.held.values().filter(|it| !it.is_lost && (is_regular || (is_leaving && it.is_leaving())));
        let offsets: Vec<_> = due
            .filter_map(|holding| {
                let progress = &holding.queue.progress;
                let repeated = || (is_regular && member.file.is_none()).then(|| progress.take_repeated())?;
                Some((Arc::clone(progress), progress.take_uncommitted().or_else(repeated)?))
            })
            .collect();
        let is_stored = match &member.file {
            _ if offsets.is_empty() => true,
            None => member.topics[0].fetcher.commit(&offsets).await.iter().all(|(_, result)| result.is_ok()),
            Some(file) => {
                let stored = Arc::clone(file)
                    .store(offsets.iter().map(|(it, offset)| (it.queue.clone(), *offset)).collect())
                    .await;
                match &stored {
                    Ok(()) => offsets.iter().for_each(|(progress, offset)| progress.committed(*offset)),
                    Err(error) if member.client.log.is_due(&format!("file {}", member.group)) => {
                        tracing::warn!(group = %member.group, file = ?file.path, %error, "the offsets cannot be written: a restart repeats messages");
                    }
                    Err(_) => {}
                }
                stored.is_ok()
            }
        };
        if !is_stored {
            self.next_commit = Instant::now() + CHECK_INTERVAL;
        }
    }

    fn remove_released(&mut self) {
        while let Some(ended) = self.pulls.try_join_next() {
            joined(ended);
        }
        let (mut revoked, mut uncommitted) = (Vec::new(), 0);
        for (queue, holding) in self.held.extract_if(.., |_, holding| holding.is_over()) {
            uncommitted +=
                usize::from(!holding.is_lost && holding.queue.progress.is_committed() == Some(false));
            // While an ordered message may still run, its lock is left to expire.
            let is_running = self.member.settings.needs_locks() && holding.queue.in_progress() > 0;
            if !is_running {
                self.locks.abandon(queue.clone());
            }
            if holding.is_wanted && !self.member.closing.is_cancelled() {
                self.claims
                    .insert(queue.clone(), Claim::new(queue.clone(), Arc::clone(&holding.queue.topic)));
            }
            revoked.push(queue);
        }
        if uncommitted > 0 {
            let (group, broker) = (&self.member.group, Excerpt::name(&self.broker));
            tracing::warn!(%group, %broker, queues = uncommitted, "queues are released without their last commit: messages are repeated");
        }
        self.announce("on_revoked", self.member.settings.on_revoked.as_ref(), &revoked);
    }

    async fn renew(&mut self) {
        let connection =
            self.locks.master().and_then(|master| self.member.client.transport.generation(&master));
        let is_new = mem::replace(&mut self.connection, connection) != connection;
        let queues: Vec<_> =
            self.held.iter().filter(|(_, it)| !it.is_lost).map(|(queue, _)| queue.clone()).collect();
        if self.member.file.is_some() || queues.is_empty() || (!is_new && Instant::now() < self.next_renewal)
        {
            return;
        }
        let lease = Lease::begin();
        let locked = self.locks.lock(queues).await;
        let is_final = locked.as_ref().err().is_none_or(ReceiveError::is_permanent);
        self.next_renewal = Instant::now() + if is_final { RENEWAL_INTERVAL } else { CHECK_INTERVAL };
        for (queue, holding) in &mut self.held {
            match locked.as_ref().map(|locked| locked.contains(queue)) {
                Ok(false) if holding.is_locked => holding.lose("another member has its lock"),
                Err(_) if self.member.settings.needs_locks() => {}
                // An unordered member only loses its lease if its process was stopped.
                granted => {
                    holding.is_locked |= matches!(granted, Ok(true));
                    holding.queue.renew(lease);
                }
            }
        }
    }

    async fn acquire(&mut self) {
        if self.claims.values().all(|claim| Instant::now() < claim.next_attempt) {
            return;
        }
        self.break_fences().await;
        let (lease, queues) = (Lease::begin(), self.claims.keys().cloned());
        let locked = match self.member.file {
            Some(_) => Ok(queues.collect::<BTreeSet<_>>()),
            None => self.locks.lock(queues.collect()).await,
        };
        let (member, mut taken, mut pulls) = (&self.member, Vec::new(), Vec::new());
        self.claims.retain(|name, claim| {
            let is_locked = locked.as_ref().is_ok_and(|locked| locked.contains(name));
            let may_take = is_locked || claim.not_locked(member, locked.as_ref().err());
            let server = member.client.routes.reader(name.topic(), name.broker(), BrokerData::MASTER);
            let Some((_, peer)) = server.filter(|_| may_take) else {
                claim.postpone();
                return true;
            };
            let queue = OwnedQueue::new(
                name.clone(),
                Arc::clone(&claim.topic),
                peer,
                Arc::clone(&member.turns),
                Arc::clone(&self.signal),
            );
            if member.file.is_none() {
                queue.renew(lease);
            }
            let sink = BacklogSink { member: Arc::clone(member), queue: Arc::clone(&queue) };
            let puller =
                QueuePuller::new(Arc::clone(&claim.topic.fetcher), Arc::clone(&queue.progress), sink);
            pulls.push(queue.released.clone().run_until_cancelled_owned(Box::pin(puller.run())));
            self.held.insert(name.clone(), Holding::new(Arc::clone(member), queue, is_locked));
            taken.push(name.clone());
            false
        });
        self.announce("on_assigned", member.settings.on_assigned.as_ref(), &taken);
        for pull in pulls {
            self.pulls.spawn(pull);
        }
    }

    /// A member leaves the list only after it has released its queues, so the fences of one that has left are those of a crash.
    async fn break_fences(&mut self) {
        if self.member.settings.needs_locks() {
            return;
        }
        let siblings = self.member.state().siblings.clone();
        for (id, _) in
            siblings.into_iter().filter(|(_, left)| left.is_some_and(|at| at.elapsed() >= RECONNECTION))
        {
            let is_due = |claim: &&Claim| claim.broken.as_ref().is_some_and(|broken| !broken.contains(&id));
            let queues: Vec<_> =
                self.claims.values().filter(is_due).map(|claim| claim.queue.clone()).collect();
            if !self.locks.unlock_for(&id, &queues).await {
                return;
            }
            for broken in self.claims.values_mut().filter_map(|claim| claim.broken.as_mut()) {
                broken.insert(id.clone());
            }
        }
    }

    fn announce(&self, event: &str, hook: Option<&QueueHook>, queues: &[MessageQueue]) {
        if !queues.is_empty() {
            tracing::debug!(group = %self.member.group, event, ?queues, "the assignment of a member has changed");
            hook.and_then(|hook| guarded(event, || hook(queues)));
        }
    }
}

const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// How often leases and the connection are checked, and failed requests repeated.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The delay of the commit of a start or a reset, so that it serves many queues.
const EARLY_COMMIT: Duration = Duration::from_millis(200);
/// How long a member may be missing from the list because it has a new connection.
const RECONNECTION: Duration = Duration::from_secs(1);
