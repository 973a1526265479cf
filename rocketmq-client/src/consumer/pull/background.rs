//! The main task of a pull consumer, which the handle starts on first use.
//!
//! The task assigns itself the queues that the application chose, or all queues of the topic. It spawns a
//! puller per queue and a commit loop per broker, and makes the final commits after the close.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::message::{UnackedMessage, first_unacked};
use crate::{
    consumer::{
        fetch::{
            buffer::IfMoved,
            commit,
            fetcher::{Fetcher, Queue},
            load, puller, resets,
        },
        long_poll::MAX_BATCH,
        members::watcher,
        offsets::stranded::OwnRetries,
        route_watcher::RouteWatcher,
    },
    core::registration::subscriptions::Subscription,
    message::queue::MessageQueue,
    offsets::{Offsets, readable_queues},
    runtime::{futures::boxed, tasks::joined},
};

/// State shared by a pull consumer's handles and its main task. Dropping the last handle closes the consumer,
/// which stops the task.
pub(super) struct PullShared {
    pub(super) fetcher: Arc<Fetcher>,
    pub(super) subscription: Arc<Subscription>,
    /// `None` for all queues of the topic.
    pub(super) queues: Option<Vec<MessageQueue>>,
    /// Cancelled once the queues of the first route are assigned.
    pub(super) has_queues: CancellationToken,
}

/// Unregisters the group. The main task keeps a reference, so this happens only after the last commit.
impl Drop for PullShared {
    fn drop(&mut self) {
        self.fetcher.client.unsubscribe(&self.subscription);
    }
}

/// Pulls and commits until the consumer closes. Then commits twice: immediately, and again after the running
/// handlers have finished.
pub(super) async fn run(shared: Arc<PullShared>) {
    let fetcher = &shared.fetcher;
    let mut tasks = JoinSet::new();
    // This token makes the client's shutdown wait until the offsets are committed.
    let _finishing = fetcher.client.tasks.finishing_token();
    let pull = async {
        tokio::join!(
            assign_all(&shared, &mut tasks),
            follow_resets(&shared),
            warn_of_dropped(fetcher),
            boxed(watcher::of_subscription(
                &fetcher.client,
                &shared.subscription,
                &fetcher.topics[0].conflicts
            )),
            boxed(load::run(fetcher, OwnRetries::None, || false))
        )
    };
    fetcher.closing.run_until_cancelled(pull).await;
    fetcher.close();
    tasks.shutdown().await;
    commit::commit_last(fetcher, Duration::ZERO).await;
    fetcher.deliveries.handlers.wait().await;
    commit::commit_last(fetcher, Duration::ZERO).await;
}

async fn warn_of_dropped(fetcher: &Fetcher) {
    loop {
        sleep(DROP_CHECK).await;
        let dropped = first_unacked(fetcher).into_iter().filter(|(_, is_dropped)| *is_dropped);
        let queues = dropped.clone().count();
        if let Some((UnackedMessage { queue, offset, age }, _)) =
            dropped.max_by_key(|(message, _)| message.age)
        {
            let group = &*fetcher.group;
            let age_ms = age.as_millis();
            tracing::warn!(
                event = "offset_blocked_by_dropped_message", group, %queue, offset, age_ms, queues,
                "a message that was dropped without an ack is blocking the offset commits of its queue"
            );
            sleep(DROP_WARNING).await;
        }
    }
}

/// Applies the offset resets that a broker pushes on behalf of an operator. The broker does not store these
/// offsets itself.
async fn follow_resets(PullShared { fetcher, subscription, .. }: &PullShared) {
    let offsets = Offsets::internal(Arc::clone(&fetcher.client)).repeated();
    loop {
        let pushed = subscription.next_reset().await;
        let arrived = Instant::now();
        for (queue, offset) in offsets.after_resets(&fetcher.group, pushed).await {
            if fetcher.window.read(|buffer| buffer.find(&queue).is_some()) {
                resets::follow_pushed(fetcher, queue, offset, arrived);
            }
        }
    }
}

/// Spawns a puller per queue and a commit loop per broker, including those added to the route later.
async fn assign_all(shared: &PullShared, tasks: &mut JoinSet<()>) {
    let fetcher = &shared.fetcher;
    let topic = &shared.fetcher.topics[0];
    let mut assigned = BTreeMap::new();
    let mut brokers = BTreeSet::new();
    let mut watcher = RouteWatcher::new(&fetcher.client.routes, &topic.monitor);
    loop {
        let route = watcher.next(&fetcher.window).await;
        while let Some(ended) = tasks.try_join_next() {
            joined(ended);
        }
        let queues = match &shared.queues {
            Some(chosen) => {
                BTreeSet::from_iter(chosen.iter().map(|queue| fetcher.client.routes.current(queue)))
            }
            None => BTreeSet::from_iter(readable_queues(&topic.name, &route)),
        };
        if fetcher.client.routes.is_static(&topic.name) {
            // A queue that has moved stays in the buffer, so that `assign` can pass its position on.
            let moved = BTreeSet::from_iter(
                queues.iter().filter(|it| !assigned.contains_key(*it)).map(MessageQueue::id),
            );
            assigned.retain(|queue: &MessageQueue, _| !moved.contains(&queue.id()));
        }
        remove_missing(&queues, &mut assigned);
        fetcher.window.set_requesters(requesters(queues.len(), fetcher.window.limits.messages));
        if fetcher.settings.is_ordered() {
            // A queue that is blocked by a failed message must leave buffer capacity for the other queues.
            fetcher.update(|buffer| buffer.divide_among(queues.len()));
        }
        for name in queues {
            if brokers.insert(Arc::clone(name.shared_broker())) {
                tasks.spawn(boxed(commit::run(Arc::clone(fetcher), Arc::clone(name.shared_broker()))));
            }
            if !assigned.contains_key(&name)
                && let Some(queue) = fetcher.assign(name.clone(), 0, IfMoved::Replace)
            {
                tasks.spawn(puller::run(queue.clone()));
                assigned.insert(name, queue);
            }
        }
        shared.has_queues.cancel();
    }
}

/// The number of requesters among which the window divides its `limit` of messages.
fn requesters(queues: usize, limit: usize) -> usize {
    if queues <= MAX_BATCH {
        return queues;
    }
    // With this many queues, the default request size is smaller than a full response. Halving it makes long
    // polls leave half of the capacity to queues with a backlog.
    queues.max((2 * queues).min(limit))
}

/// Removes queues that no longer exist at their broker, which stops their pullers. If a whole broker is
/// missing from the route, its queues are kept, because it may be restarting.
fn remove_missing(queues: &BTreeSet<MessageQueue>, assigned: &mut BTreeMap<MessageQueue, Queue>) {
    let brokers: BTreeSet<_> = queues.iter().map(MessageQueue::broker).collect();
    assigned.retain(|queue, assigned| {
        let stays = queues.contains(queue) || !brokers.contains(queue.broker());
        if !stays {
            assigned.fetcher.update(|buffer| buffer.remove(assigned.id));
        }
        stays
    });
}

/// How often the queues are checked for dropped messages.
const DROP_CHECK: Duration = Duration::from_secs(5);
/// The extra pause after a warning about dropped messages, which limits the warnings to one per minute.
const DROP_WARNING: Duration = Duration::from_secs(60).saturating_sub(DROP_CHECK);
