//! Committing the offsets of a consumer, and noticing when the broker has other ones.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::time::Instant;

use super::{
    buffer::{Epoch, Phase, QueueState},
    fetcher::{Fetcher, Queue},
    loss,
    request::PullTarget,
};
use crate::{
    consumer::{
        filter::MessageFilter,
        offset_store::{OffsetStore, Written},
        position::{QueuePosition, log_move},
    },
    message::queue::MessageQueue,
    offsets::OffsetResults,
    runtime::time::until,
};

/// Which offsets a commit has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// Those that have changed, of queues that are being given up.
    Leaving,
    Changed,
    /// Also unchanged ones, because a broker that was killed has lost those that it had not saved.
    All,
}

/// Commits the offsets of the queues at `broker`. Each broker has its own loop, so that none delays the others. Never ends.
pub(crate) async fn run(fetcher: Arc<Fetcher>, broker: Arc<str>) {
    let (signals, interval) = (fetcher.broker(&broker), fetcher.settings.commit_interval);
    let (mut next_commit, mut next_check) =
        (Instant::now().checked_add(interval), Instant::now() + CHECK_INTERVAL);
    let sooner = |at: Option<Instant>, delay| Some(at.into_iter().fold(Instant::now() + delay, Instant::min));
    loop {
        until(Some(next_commit.map_or(next_check, |at| at.min(next_check))), signals.commit.notified()).await;
        let (_lock, now) = (signals.commit_lock.lock().await, Instant::now());
        let scope = if next_commit.is_some_and(|at| at <= now) { Scope::All } else { Scope::Leaving };
        if signals.commits_soon.swap(false, Relaxed) && scope != Scope::All {
            next_commit = sooner(next_commit, EARLY_COMMIT);
        } else if scope == Scope::All {
            next_commit = now.checked_add(interval);
        }
        let is_check_due = now >= next_check;
        if is_check_due {
            next_check = now + CHECK_INTERVAL;
        }
        let needs_check = |queue: &QueueState| {
            (is_check_due && may_miss_a_reset(queue, now)) || may_overwrite(queue, scope)
        };
        check(fetcher.queues(|queue| *queue.name.broker() == *broker && needs_check(queue))).await;
        if !commit(&fetcher, &broker, scope).await && fetcher.settings.commits_by_itself() {
            next_commit = Some(Instant::now() + RETRY_PAUSE);
        }
    }
}

/// Commits the offsets that have changed, at all brokers.
pub(crate) async fn commit_changed(fetcher: &Arc<Fetcher>) -> OffsetResults<()> {
    let signals = Vec::from_iter(brokers(fetcher).iter().map(|broker| fetcher.broker(broker)));
    let mut locks = Vec::new();
    for broker in &signals {
        locks.push(broker.commit_lock.lock().await);
    }
    check(fetcher.queues(|queue| may_overwrite(queue, Scope::Changed))).await;
    let commit = Commit::begin(fetcher, |_| true, Scope::Changed);
    let results = fetcher.store.commit(commit.offsets()).await;
    commit.end(results.iter().map(|(_, result)| Written::of(result)).collect()).await;
    results
}

/// Commits the offsets of a closed consumer. Only the first call repeats unchanged ones. A silent broker does not keep the results of the
/// others from being recorded.
pub(crate) async fn commit_last(fetcher: &Arc<Fetcher>) {
    let at_broker = async |broker: Arc<str>| {
        let signals = fetcher.broker(&broker);
        let mut has_repeated = signals.commit_lock.lock().await;
        let scope = if std::mem::replace(&mut *has_repeated, true) { Scope::Changed } else { Scope::All };
        check(fetcher.queues(|queue| *queue.name.broker() == *broker && may_overwrite(queue, scope))).await;
        commit(fetcher, &broker, scope).await;
    };
    join_all(brokers(fetcher).into_iter().map(at_broker)).await;
    fetcher.store.flush().await;
}

fn brokers(fetcher: &Fetcher) -> BTreeSet<Arc<str>> {
    fetcher
        .window
        .read(|buffer| buffer.queues().map(|queue| Arc::clone(queue.name.shared_broker())).collect())
}

/// Returns false if a commit has failed. The caller holds the commit lock of `broker`.
async fn commit(fetcher: &Arc<Fetcher>, broker: &str, scope: Scope) -> bool {
    let scope = if scope == Scope::All && fetcher.store.file.is_some() { Scope::Changed } else { scope };
    let commit = Commit::begin(fetcher, |queue| queue.name.broker() == broker, scope);
    let written = fetcher.store.write(commit.offsets()).await;
    let is_complete = !written.contains(&Written::Failed) && !commit.is_postponed;
    commit.end(written).await;
    is_complete
}

/// The offset of `queue` that a commit would have.
fn due_offset(queue: &QueueState, scope: Scope) -> Option<i64> {
    let offset = queue.offset().filter(|_| queue.phase() != Phase::Lost)?;
    let is_due = match scope {
        Scope::Leaving => queue.phase() != Phase::Active && !queue.stored.has(offset),
        Scope::Changed => !queue.stored.has(offset),
        Scope::All => !queue.stored.has(offset) || queue.stored.is_repeated(),
    };
    is_due.then_some(offset)
}

/// A commit in flight. Its drop records that it is over, also if it is cancelled.
struct Commit {
    offsets: Vec<(Queue, i64)>,
    /// Whether a queue is left out, because its master has not been asked for its offset yet.
    is_postponed: bool,
}

impl Commit {
    fn begin(fetcher: &Arc<Fetcher>, filter: impl Fn(&QueueState) -> bool, scope: Scope) -> Self {
        let (mut offsets, mut copies, mut is_postponed) = (Vec::new(), Vec::new(), false);
        for queue in fetcher.queues(|queue| filter(queue) && due_offset(queue, scope).is_some()) {
            let send = |state: &mut QueueState| {
                let offset = due_offset(state, scope)?;
                copies
                    .extend(state.activity.server.clone().map(|server| (state.name.clone(), offset, server)));
                is_postponed |= state.stored.is_provisional;
                (!state.stored.is_provisional).then(|| {
                    state.stored.send(offset);
                    offset
                })
            };
            if let Some(offset) = queue.update(send).flatten() {
                offsets.push((queue, offset));
            }
        }
        fetcher.store.copy_to_servers(copies);
        Self { offsets, is_postponed }
    }

    fn offsets(&self) -> Vec<(MessageQueue, i64)> {
        self.offsets.iter().map(|(queue, offset)| (queue.name.clone(), *offset)).collect()
    }

    async fn end(self, written: Vec<Written>) {
        let mut ignored = Vec::new();
        for ((queue, offset), written) in self.offsets.iter().zip(written) {
            let is_active = queue.update(|state| {
                // A queue that is being given up leaves a reset to its next owner.
                if written == Written::Stored
                    || (written == Written::Ignored && state.phase() != Phase::Active)
                {
                    state.stored.confirm(*offset);
                }
                state.phase() == Phase::Active
            });
            if written == Written::Ignored && is_active == Some(true) {
                // Another pull may be told of the reset first.
                queue.update(|state| state.stored.watch(Instant::now()));
                ignored.push(queue.clone());
            }
        }
        drop(self);
        join_all(ignored.iter().map(ask_for_reset)).await;
    }
}

impl Drop for Commit {
    fn drop(&mut self) {
        for (queue, _) in &self.offsets {
            queue.update(|state| state.stored.is_committing = false);
            queue.signals.broker.progress.notify_one();
        }
    }
}

/// Whether no pull of `queue` may be told of a reset: it makes none, or one of an earlier owner may be told first.
fn may_miss_a_reset(queue: &QueueState, now: Instant) -> bool {
    let is_idle = queue.activity.idle_since.is_some_and(|since| now - since >= MIN_IDLE);
    let is_uncertain = queue.stored.is_watched() || queue.stored.is_provisional;
    queue.phase() == Phase::Active && queue.offset().is_some() && (is_idle || is_uncertain)
}

/// Whether the next commit could replace an offset that the consumer has to follow.
fn may_overwrite(queue: &QueueState, scope: Scope) -> bool {
    (queue.stored.is_watched() || queue.stored.is_provisional) && due_offset(queue, scope).is_some()
}

/// Reads the stored offsets of `queues`, which are at one consumer, and follows those that are not its own.
async fn check(mut queues: Vec<Queue>) {
    let Some(fetcher) = queues.first().map(|queue| Arc::clone(&queue.fetcher)) else { return };
    let store: &OffsetStore = &fetcher.store;
    queues.retain(|queue| store.file.is_none() && !store.lacks_master(&queue.name));
    let epochs = Vec::from_iter(queues.iter().map(|queue| queue.read(QueueState::seek_epoch)));
    let began = Instant::now();
    let stored = store.read_briefly(queues.iter().map(|queue| queue.name.clone()).collect()).await;
    let known =
        queues.iter().zip(epochs).zip(stored).filter(|((queue, _), _)| !store.lacks_master(&queue.name));
    join_all(known.filter_map(|((queue, epoch), stored)| Some(compare(queue, epoch?, stored.ok()?, began))))
        .await;
}

/// Compares a queue with the offset that its master had `read_at` that time. A seek since `epoch` makes that outdated.
async fn compare(queue: &Queue, epoch: Epoch, stored: Option<i64>, read_at: Instant) {
    let is_foreign = |state: &QueueState| stored.is_some_and(|stored| !state.stored.is_own(stored));
    if queue.read(|state| is_foreign(state) && state.phase() == Phase::Active) == Some(true) {
        ask_for_reset(queue).await;
        // A replica that lacks messages has an earlier offset. The next pull goes back, once the buffered messages are delivered.
        if loss::has_lost_last(queue).await {
            queue.update(QueueState::interrupt);
            return;
        }
    }
    let may_be_shared = queue.fetcher.settings.shares_queues();
    let follow = |state: &mut QueueState| {
        let (is_watched, was_provisional) =
            (state.stored.is_watched(), std::mem::take(&mut state.stored.is_provisional));
        state.stored.looked(read_at);
        let (stored, offset) =
            stored.zip(state.offset()).filter(|_| state.seek_epoch() == epoch && is_foreign(state))?;
        if was_provisional {
            state.stored.read(stored);
            let is_ahead = stored > offset;
            if is_ahead {
                state.seek(QueuePosition::Offset(stored));
            }
            return is_ahead.then_some((offset, stored, "master"));
        }
        // A later offset may be that of another consumer of the queue, or a commit from before the last reset.
        let is_safe = stored < offset || (!may_be_shared && state.last_reset.is_none());
        if !is_watched || !is_safe || stored == offset {
            return None;
        }
        state.reset(state.epoch(), stored, Instant::now());
        state.stored.read(stored);
        if may_be_shared {
            // Two consumers must not set each other back again and again.
            state.stored.end_watch();
        }
        Some((offset, stored, "reset"))
    };
    if let Some((offset, next_offset, cause)) = queue.update(follow).flatten() {
        log_move(&queue.name, Some(offset), next_offset, cause);
    }
}

/// Makes a pull that the broker does not hold. If it is told of a reset, the queue follows.
async fn ask_for_reset(queue: &Queue) {
    if let Some(offset) = queue.read(QueueState::next_offset).flatten()
        && let Some(master) = PullTarget::master(queue)
    {
        // The pulls report a broker that fails.
        drop(master.peek(offset, &MessageFilter::All).await);
    }
}

/// The delay of the commit of a start or a reset, so that it serves many queues.
const EARLY_COMMIT: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often the stored offset of a queue is read if its pulls may miss a reset.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// After this time without a pull, a queue counts as making none.
const MIN_IDLE: Duration = Duration::from_secs(1);
