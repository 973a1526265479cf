//! The background tasks of a pull consumer, which assigns itself the queues that the application has chosen, or all of the topic.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::message::{UnackedMessage, first_unacked};
use crate::{
    consumer::{
        fetch::{
            commit,
            fetcher::{Fetcher, Queue},
            load, puller, resets,
        },
        long_poll::MAX_BATCH,
        route_watcher::RouteWatcher,
    },
    core::registration::subscriptions::Subscription,
    message::queue::MessageQueue,
    offsets::{Offsets, readable_queues},
    runtime::{futures::boxed, tasks::joined},
};

/// What the handles and the tasks of a pull consumer share. The tasks end when the last handle is dropped.
pub(super) struct PullShared {
    pub(super) fetcher: Arc<Fetcher>,
    pub(super) subscription: Arc<Subscription>,
    /// `None` for all queues of the topic.
    pub(super) queues: Option<Vec<MessageQueue>>,
}

/// The group is unregistered after the last commit.
impl Drop for PullShared {
    fn drop(&mut self) {
        self.fetcher.client.unsubscribe(&self.subscription);
    }
}

/// Pulls and commits until the consumer closes, and then commits what has been acked when its handlers have ended.
pub(super) async fn run(shared: Arc<PullShared>) {
    let fetcher = &shared.fetcher;
    let mut tasks = JoinSet::new();
    // The shutdown of the client waits until the offsets are committed.
    let _finishing = fetcher.client.tasks.finishing_token();
    let pull = async {
        tokio::join!(
            assign_all(&shared, &mut tasks),
            follow_resets(&shared),
            warn_of_dropped(fetcher),
            boxed(load::run(fetcher, || false))
        )
    };
    fetcher.closing.run_until_cancelled(pull).await;
    fetcher.close();
    tasks.shutdown().await;
    commit::commit_last(fetcher).await;
    fetcher.deliveries.handlers.wait().await;
    commit::commit_last(fetcher).await;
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
            tracing::warn!(group, %queue, offset, age_ms, queues, "a message was dropped without an ack and holds the offset of its queue");
            sleep(DROP_WARNING).await;
        }
    }
}

/// Moves queues to the offsets that an operator has chosen. The broker has not stored them.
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

/// Starts a task for each queue and a commit loop for each broker, also for those that the route gets later.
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
            Some(chosen) => BTreeSet::from_iter(chosen.iter().cloned()),
            None => BTreeSet::from_iter(readable_queues(&topic.name, &route)),
        };
        remove_missing(&queues, &mut assigned);
        fetcher.window.set_requesters(requesters(queues.len(), fetcher.window.limits.messages));
        if fetcher.settings.is_ordered() {
            // A queue that waits for a failed message must leave room for the others.
            fetcher.update(|buffer| buffer.share_among(queues.len()));
        }
        for name in queues {
            if brokers.insert(Arc::clone(name.shared_broker())) {
                tasks.spawn(boxed(commit::run(Arc::clone(fetcher), Arc::clone(name.shared_broker()))));
            }
            assigned.entry(name).or_insert_with_key(|name| {
                let queue = fetcher.assign(name.clone(), 0);
                tasks.spawn(puller::run(queue.clone()));
                queue
            });
        }
    }
}

/// Into how many shares a buffer of `limit` messages is divided.
fn requesters(queues: usize, limit: usize) -> usize {
    if queues <= MAX_BATCH {
        return queues;
    }
    // With so many queues, the default share is less than a response. So the held pulls leave half of the room to the queues with a backlog.
    queues.max((2 * queues).min(limit))
}

/// Removes the queues that their broker does not have any more, which ends their tasks. A broker that is not in the route may be restarted.
fn remove_missing(queues: &BTreeSet<MessageQueue>, assigned: &mut BTreeMap<MessageQueue, Queue>) {
    let brokers: BTreeSet<_> = queues.iter().map(MessageQueue::broker).collect();
    assigned.retain(|queue, assigned| {
        let stays = queues.contains(queue) || !brokers.contains(queue.broker());
        if !stays {
            tracing::warn!(%queue, "a queue was removed: messages that are left in it are not received");
            assigned.fetcher.update(|buffer| buffer.remove(assigned.id));
        }
        stays
    });
}

/// How often the queues are checked for dropped messages.
const DROP_CHECK: Duration = Duration::from_secs(5);
/// The extra pause after a warning about dropped messages, which limits the warnings to one per minute.
const DROP_WARNING: Duration = Duration::from_secs(60).saturating_sub(DROP_CHECK);
