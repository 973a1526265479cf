//! Offset commits.
//!
//! The task that assigns queues spawns one [`run`] loop per broker. `PullConsumer` also commits on request
//! and when it closes. Every commit runs under the broker's commit lock, so a queue never has two commits in
//! flight. A commit must not overwrite an operator's reset that the queue has not applied yet, so
//! [`resets::check`] runs first whenever that could happen.
//!
//! Changed offsets are committed at every interval. Unchanged offsets are recommitted after a failed pull,
//! and on the schedule in [`RecommitSchedule`].
//!
//! After an outage, a group member reads the stored offsets before it commits, because another member may
//! have consumed its queues meanwhile. [`Outages`] detects an outage even if no pull has failed.

use std::{
    collections::BTreeSet,
    mem,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use rocketmq_transport::{Certainty, PendingRequestOwner};
use tokio::time::{Instant, timeout};

use super::{
    buffer::{CommitBlock, FinalRecommit, Phase, QueueState},
    fetcher::{Fetcher, Queue},
    resets::{self, RESET_CHECK_INTERVAL},
};
use crate::{
    consumer::offsets::store::Written,
    message::queue::MessageQueue,
    offsets::{OffsetError, OffsetResults},
    runtime::{
        futures::{BoxFuture, boxed, join_all},
        time::until,
    },
};

/// Which offsets a commit includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// Changed offsets of queues that are being given up.
    Leaving,
    /// All changed offsets.
    Changed,
    /// All changed offsets, plus unchanged offsets that are due for a recommit.
    Regular,
}

/// The schedule for recommitting unchanged offsets at one broker.
struct RecommitSchedule {
    /// When to recommit one offset per topic. After a reset the broker ignores this commit, which reveals the
    /// reset before an idle queue's long poll returns.
    next_sample: Instant,
    /// When to recommit all offsets, in case a broker or a replica has silently lost them.
    next_all: Instant,
}

impl RecommitSchedule {
    fn after(now: Instant) -> Self {
        Self { next_sample: now + SAMPLE_INTERVAL, next_all: now + RECOMMIT_INTERVAL }
    }

    /// Marks the offsets that are due at `now` for the next regular commit.
    fn apply(&mut self, fetcher: &Arc<Fetcher>, broker: &str, now: Instant) {
        if now >= self.next_all {
            *self = Self::after(now);
            recommit_all(fetcher, broker);
        } else if now >= self.next_sample {
            self.next_sample = now + SAMPLE_INTERVAL;
            let mut sampled = BTreeSet::new();
            for queue in fetcher.queues(|queue| queue.name.broker() == broker) {
                if !sampled.contains(&queue.id.topic)
                    && queue.update(|state| state.stored.schedule_recommit()) == Some(true)
                {
                    sampled.insert(queue.id.topic);
                }
            }
        }
    }
}

/// Detects a group member's outages at one broker by its connection, since a paused or full queue has no pull
/// that could fail.
#[derive(Default)]
struct Outages {
    /// The connection to the master at the last check.
    connection: Option<PendingRequestOwner>,
}

impl Outages {
    /// Records an outage for the queues at `broker` if the connection has ended since the last call.
    fn detect(&mut self, fetcher: &Arc<Fetcher>, broker: &str) {
        let client = &fetcher.client;
        let Some(master) = fetcher.topics.iter().find_map(|topic| client.routes.master(&topic.name, broker))
        else {
            // The master's return will show as a new connection.
            return;
        };
        let current = client.transport.generation(&master);
        let has_ended = match (mem::replace(&mut self.connection, current), current) {
            // There is no connection now.
            (_, None) => true,
            // The last call has marked the queues, unless this is the first.
            (None, Some(_)) => false,
            (Some(last), Some(current)) => last != current,
        };
        if has_ended {
            for queue in fetcher.queues(|queue| queue.name.broker() == broker && queue.lease.is_some()) {
                queue.update(|state| state.stored.record_outage(Instant::now()));
            }
        }
    }
}

fn recommit_all(fetcher: &Arc<Fetcher>, broker: &str) {
    for queue in fetcher.queues(|queue| queue.name.broker() == broker) {
        queue.update(|state| state.stored.schedule_recommit());
    }
}

/// The commit loop for the queues at `broker`. Each broker has its own loop, so that a slow broker does not
/// delay the others. Runs until its owner cancels it.
pub(crate) async fn run(fetcher: Arc<Fetcher>, broker: Arc<str>) {
    let signals = fetcher.broker(&broker);
    let interval = fetcher.settings.commit_interval;
    // `None` if only the application commits, because the interval is `Duration::MAX`.
    let mut next_commit = Instant::now().checked_add(interval);
    let mut next_check = Instant::now() + RESET_CHECK_INTERVAL;
    let mut recommits = RecommitSchedule::after(Instant::now());
    let mut outages = Outages::default();
    loop {
        until(Some(earlier(next_commit, next_check)), signals.commit.notified()).await;
        let _lock = signals.commit_lock.lock().await;
        let now = Instant::now();
        let scope = match next_commit {
            Some(due) if due <= now => Scope::Regular,
            // A signal or the reset check woke the loop. Only hand-overs cannot wait for the interval.
            Some(_) | None => Scope::Leaving,
        };
        if signals.commits_soon.swap(false, Relaxed) {
            // A reset usually affects all queues. The other queues learn of it when their commits are
            // ignored.
            recommits.next_all = now;
            next_commit = Some(earlier(next_commit, Instant::now() + EARLY_COMMIT));
        }
        if scope == Scope::Regular {
            next_commit = now.checked_add(interval);
            recommits.apply(&fetcher, &broker, now);
        }
        let is_check_due = now >= next_check;
        if is_check_due {
            next_check = now + RESET_CHECK_INTERVAL;
        }
        let needs_check = |queue: &QueueState| {
            (is_check_due && resets::needs_regular_check(queue, now))
                || queue.may_be_overtaken()
                || may_overwrite(queue, scope)
        };
        outages.detect(&fetcher, &broker);
        resets::check(fetcher.queues(|queue| *queue.name.broker() == *broker && needs_check(queue))).await;
        // The reads may have failed on a dead connection, and the commits could succeed on the next.
        outages.detect(&fetcher, &broker);
        let is_complete = commit(&fetcher, &broker, scope).await;
        if !is_complete && fetcher.settings.commits_by_itself() {
            next_commit = Some(Instant::now() + COMMIT_RETRY_PAUSE);
        }
    }
}

fn earlier(one: Option<Instant>, other: Instant) -> Instant {
    one.map_or(other, |one| one.min(other))
}

/// Commits the offsets that have changed, at all brokers. Each of them gets a result, even if it is not sent.
pub(crate) async fn commit_changed(fetcher: &Arc<Fetcher>) -> OffsetResults<()> {
    let began = Instant::now();
    let lacks_position = |queue: &QueueState| queue.is_seeking() && !fetcher.settings.is_read_only;
    let found = async {
        for queue in fetcher.queues(lacks_position) {
            queue.until(|state| (!state.is_seeking()).then_some(())).await;
        }
    };
    drop(timeout(MAX_SEEK_WAIT, found).await);
    let signals = Vec::from_iter(brokers(fetcher).iter().map(|broker| fetcher.broker(broker)));
    let mut locks = Vec::new();
    // The brokers are sorted by name, so concurrent calls lock in the same order and cannot deadlock.
    for broker in &signals {
        locks.push(broker.commit_lock.lock().await);
    }
    resets::check(fetcher.queues(|queue| may_overwrite(queue, Scope::Changed))).await;
    let mut withheld = fetcher.queues(|queue| {
        lacks_position(queue) || (is_forfeited(queue) && queue.is_committed() == Some(false))
    });
    let left_out = settled_without_master(fetcher, |_| true);
    // A lookup may end at this moment, and its queue must not get two results.
    let is_included = |queue: &QueueState| withheld.iter().chain(&left_out).all(|it| it.id != queue.id);
    let commit = Commit::begin(fetcher, is_included, Scope::Changed);
    withheld.extend(commit.postponed.iter().cloned());
    let results = commit.send(fetcher).await;
    if withheld.is_empty() {
        return results;
    }
    let withheld = withhold(withheld.into_iter().map(|queue| queue.name));
    OffsetResults::of_commit(results.into_iter().chain(withheld), began.elapsed())
}

/// The selected queues whose offset is due only for a recommit, at a broker without a master. The broker may
/// have been removed for good, and then every recommit would fail.
fn settled_without_master(fetcher: &Arc<Fetcher>, filter: impl Fn(&QueueState) -> bool) -> Vec<Queue> {
    let routes = &fetcher.client.routes;
    let is_settled = |queue: &QueueState| queue.offset().is_some_and(|offset| queue.stored.had(offset));
    let mut queues = fetcher.queues(|queue| filter(queue) && is_settled(queue));
    queues.retain(|queue| routes.master(queue.name.topic(), routes.current(&queue.name).broker()).is_none());
    queues
}

/// Counts the offsets that a removed `broker` has confirmed as the last commits of the queues that are being
/// given up. A broker that has left the route gets a recommit as long as its connection lasts.
fn settle_at_removed(fetcher: &Arc<Fetcher>, broker: &str) {
    let is_leaving = |queue: &QueueState| queue.name.broker() == broker && queue.phase() != Phase::Active;
    for queue in settled_without_master(fetcher, is_leaving) {
        let routes = &fetcher.client.routes;
        if !fetcher.store.lacks_master(&queue.name)
            && routes.unlisted_master(queue.name.topic(), broker).is_none()
        {
            queue.update(|state| {
                if let Some(offset) = state.offset().filter(|offset| state.stored.had(*offset)) {
                    state.stored.read(offset);
                }
            });
            queue.signals.broker.progress.notify_one();
        }
    }
}

/// The results for `queues` whose offsets are not sent.
pub(crate) fn withhold(
    queues: impl IntoIterator<Item = MessageQueue>,
) -> impl Iterator<Item = (MessageQueue, Result<(), OffsetError>)> {
    queues.into_iter().map(|queue| (queue, Err(OffsetError::CommitWithheld)))
}

/// Commits a closed consumer's offsets. Only the first call recommits unchanged offsets. Brokers are handled
/// independently, so an unresponsive broker does not keep other results from being recorded.
///
/// A commit that times out gets one more attempt, which ends `retry_limit` after this call at the latest.
pub(crate) fn commit_last(fetcher: &Arc<Fetcher>, retry_limit: Duration) -> BoxFuture<'_, ()> {
    boxed(async move {
        let began = Instant::now();
        let attempt = async |broker: Arc<str>, scope| {
            resets::check(
                fetcher.queues(|queue| *queue.name.broker() == *broker && may_overwrite(queue, scope)),
            )
            .await;
            commit(fetcher, &broker, scope).await;
        };
        let at_broker = async |broker: Arc<str>| {
            let signals = fetcher.broker(&broker);
            let mut recommit = signals.commit_lock.lock().await;
            let scope = match mem::replace(&mut *recommit, FinalRecommit::Begun) {
                FinalRecommit::Pending => {
                    recommit_all(fetcher, &broker);
                    Scope::Regular
                }
                FinalRecommit::Begun => Scope::Changed,
            };
            attempt(Arc::clone(&broker), scope).await;
            let timed_out = fetcher.queues(|it| *it.name.broker() == *broker && it.stored.has_timed_out());
            let time_left = retry_limit.saturating_sub(began.elapsed());
            if !timed_out.is_empty() && !time_left.is_zero() {
                drop(timeout(time_left, attempt(Arc::clone(&broker), Scope::Changed)).await);
            }
        };
        join_all(brokers(fetcher).into_iter().map(at_broker)).await;
        fetcher.store.flush().await;
    })
}

fn brokers(fetcher: &Fetcher) -> BTreeSet<Arc<str>> {
    fetcher
        .window
        .read(|buffer| buffer.queues().map(|queue| Arc::clone(queue.name.shared_broker())).collect())
}

/// Returns false if any offset failed or was postponed. The caller must have taken the commit lock of
/// `broker`.
async fn commit(fetcher: &Arc<Fetcher>, broker: &str, scope: Scope) -> bool {
    // An offsets file does not lose commits, so unchanged offsets are not rewritten.
    let scope = if scope == Scope::Regular && fetcher.store.file.is_some() { Scope::Changed } else { scope };
    settle_at_removed(fetcher, broker);
    let commit = Commit::begin(fetcher, |queue| queue.name.broker() == broker, scope);
    let is_postponed = !commit.postponed.is_empty();
    let results = commit.send(fetcher).await;
    !is_postponed && !results.iter().any(|(_, result)| matches!(Written::of(result), Written::Failed(..)))
}

/// Whether `queue` may not be committed any more, because that could rewind its next owner.
fn is_forfeited(queue: &QueueState) -> bool {
    queue.phase() == Phase::Lost || queue.stored.has_given_up()
}

/// The offset to commit for `queue`, if a commit with this `scope` includes it.
fn due_offset(queue: &QueueState, scope: Scope) -> Option<i64> {
    if is_forfeited(queue) {
        return None;
    }
    let offset = queue.offset()?;
    let is_due = match scope {
        Scope::Leaving => queue.phase() != Phase::Active && !queue.stored.has(offset),
        Scope::Changed => !queue.stored.has(offset),
        Scope::Regular => !queue.stored.has(offset) || queue.stored.is_recommit_due(),
    };
    is_due.then_some(offset)
}

/// A commit in flight. Dropping it marks every unrecorded outcome as unknown, which makes commits cancel
/// safe, and wakes the task that releases queues.
struct Commit {
    offsets: Vec<(Queue, i64)>,
    /// The queues that were left out because their offsets must first be read from the master.
    postponed: Vec<Queue>,
}

impl Commit {
    fn begin(fetcher: &Arc<Fetcher>, filter: impl Fn(&QueueState) -> bool, scope: Scope) -> Self {
        let mut offsets = Vec::new();
        let mut copies = Vec::new();
        let mut postponed = Vec::new();
        let filter = |queue: &QueueState| !fetcher.settings.is_read_only && filter(queue);
        for queue in fetcher.queues(|queue| filter(queue) && due_offset(queue, scope).is_some()) {
            let has_master = !fetcher.store.lacks_master(&queue.name);
            let send = |state: &mut QueueState| {
                let offset = due_offset(state, scope)?;
                if let Some(server) = &state.activity.server {
                    copies.push((state.name.clone(), offset, server.clone()));
                }
                if must_wait(state, scope, has_master) {
                    // The commit could overwrite an offset that the consumer has not seen.
                    postponed.push(queue.clone());
                    state.stored.postpone();
                    return None;
                }
                state.stored.send(offset);
                Some(offset)
            };
            if let Some(offset) = queue.update(send).flatten() {
                offsets.push((queue, offset));
            }
        }
        fetcher.store.copy_to_servers(copies);
        Self { offsets, postponed }
    }

    /// Stores the offsets and records the results. Asks the broker about a reset for each commit that it
    /// ignored.
    async fn send(self, fetcher: &Fetcher) -> OffsetResults<()> {
        let offsets = self.offsets.iter().map(|(queue, offset)| (queue.name.clone(), *offset)).collect();
        let results = fetcher.store.write(offsets).await;
        let mut ignored = Vec::new();
        for ((queue, offset), (_, result)) in self.offsets.iter().zip(results.iter()) {
            queue.update(|state| match Written::of(result) {
                Written::Stored => state.stored.confirm(*offset),
                // A queue that is being given up leaves a reset to its next owner.
                Written::Ignored if state.phase() != Phase::Active => state.stored.confirm(*offset),
                Written::Ignored => {
                    state.stored.reject();
                    // A reset is pending, and the broker may report it to another pull first.
                    state.stored.watch(Instant::now());
                    ignored.push(queue.clone());
                }
                Written::Failed(certainty, error) => {
                    state.stored.fail(certainty);
                    state.stored.record_error(error);
                    // The proxy reports its own timeout as a status, which leaves the outcome unknown.
                    if certainty == Certainty::Unknown
                        || matches!(result, Err(OffsetError::DeadlineExpired(_)))
                    {
                        state.stored.record_timeout();
                    }
                    if state.phase() >= Phase::Released && state.offset() != Some(*offset) {
                        // This commit started before the release, so it did not carry the final offset.
                        state.stored.allow_attempt();
                    }
                }
            });
        }
        drop(self);
        join_all(ignored.iter().map(resets::ask)).await;
        results
    }
}

impl Drop for Commit {
    fn drop(&mut self) {
        for (queue, _) in &self.offsets {
            queue.update(|state| state.stored.abandon());
            queue.signals.broker.progress.notify_one();
        }
    }
}

/// Whether the commit of `queue` has to wait for a read of the master's offset.
fn must_wait(queue: &QueueState, scope: Scope, has_master: bool) -> bool {
    match queue.stored.commit_block() {
        None => false,
        Some(CommitBlock::Provisional) => true,
        // No read can lift the block.
        Some(CommitBlock::Outage) if !has_master => false,
        // The read has not reached the broker, but the commit that follows it might. Only a consumer that
        // shares its queues with nobody may take that risk, for an explicit or last commit.
        Some(CommitBlock::Outage) => {
            queue.may_be_overtaken() || (scope == Scope::Regular && queue.phase() == Phase::Active)
        }
    }
}

/// Whether the next commit could overwrite a stored offset that the consumer has to apply.
fn may_overwrite(queue: &QueueState, scope: Scope) -> bool {
    resets::needs_check_before_commit(queue) && due_offset(queue, scope).is_some()
}

/// How long an explicit commit waits for the offset of a seek's position.
pub(crate) const MAX_SEEK_WAIT: Duration = Duration::from_secs(10);
/// The delay before the commit that follows a queue's start or reset, so that one round covers many queues.
const EARLY_COMMIT: Duration = Duration::from_millis(200);
/// The pause before a failed commit is retried, regardless of the commit interval.
const COMMIT_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often one unchanged offset per topic is recommitted, to detect a reset without a request per queue.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// How often all unchanged offsets are recommitted. Brokers persist offsets only every 5 s, so a broker that
/// is killed loses its most recent commits.
const RECOMMIT_INTERVAL: Duration = Duration::from_secs(60);
// Each full recommit restarts the sample timer, which would otherwise never expire.
const _: () = assert!(SAMPLE_INTERVAL.as_millis() < RECOMMIT_INTERVAL.as_millis());
