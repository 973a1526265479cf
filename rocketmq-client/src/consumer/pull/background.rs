//! The background tasks of a pull consumer: one for each queue, and one for the commits.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use tokio::{
    task::{AbortHandle, JoinSet},
    time::sleep,
};

use super::{shared::PullShared, sink::WindowSink, start::GroupStart};
use crate::{
    consumer::{
        fetch::{moment::Moment, poll::QueuePuller, queue::UnackedMessage},
        route_watcher::RouteWatcher,
    },
    message::queue::MessageQueue,
    offsets::readable_queues,
    runtime::tasks::joined,
};

/// Pulls and commits until the consumer closes, and then commits once more.
pub(super) async fn run(shared: Arc<PullShared>) {
    // The shutdown of the client waits until the offsets are committed.
    let _finishing = shared.fetcher.client.tasks.finishing_token();
    let mut pulls = JoinSet::new();
    let pull = async {
        tokio::join!(
            pull_all(&shared, &mut pulls),
            commit_regularly(&shared),
            commit_starts(&shared),
            follow_resets(&shared),
            warn_of_dropped(&shared)
        )
    };
    shared.fetcher.closing.run_until_cancelled(pull).await;
    pulls.shutdown().await;
    drop(shared.fetcher.window.close());
    shared.commit_all().await;
}

async fn commit_regularly(shared: &PullShared) {
    loop {
        sleep(shared.pull.commit_interval).await;
        shared.commit_all().await;
    }
}

/// Commits where queues without an offset begin. After a crash they would begin later.
async fn commit_starts(shared: &PullShared) {
    if shared.pull.commit_interval == Duration::MAX {
        return;
    }
    loop {
        shared.started.notified().await;
        sleep(FIRST_COMMIT).await;
        drop(shared.commit().await);
    }
}

async fn warn_of_dropped(shared: &PullShared) {
    loop {
        sleep(DROP_CHECK).await;
        let dropped = shared.assignment.unacked().into_iter().filter(|(_, is_dropped)| *is_dropped);
        let queues = dropped.clone().count();
        if let Some((UnackedMessage { queue, offset, age }, _)) =
            dropped.max_by_key(|(message, _)| message.age)
        {
            let (group, age_ms) = (&*shared.fetcher.settings.group, age.as_millis());
            tracing::warn!(group, %queue, offset, age_ms, queues, "a message was dropped without an ack and holds the offset of its queue");
            sleep(DROP_WARNING).await;
        }
    }
}

/// Moves queues to the offsets that an operator has chosen. The broker has not stored them.
async fn follow_resets(shared: &PullShared) {
    loop {
        let resets = shared.subscription.next_reset().await;
        for (queue, offset) in shared.fetcher.offsets.after_resets(&shared.subscription.group, resets).await {
            if let Some(queue) = shared.assignment.find(&queue) {
                queue.reset(offset);
            }
        }
        drop(shared.commit().await);
    }
}

/// Starts a task for each queue, also for those that the route gets later.
async fn pull_all(shared: &Arc<PullShared>, pulls: &mut JoinSet<()>) {
    let (mut running, mut start) = (HashMap::new(), None);
    let began = Moment::now();
    let mut watcher = RouteWatcher::new(&shared.fetcher.client.routes, &shared.fetcher.monitor);
    loop {
        let route = watcher.next(&shared.fetcher.window).await;
        while let Some(ended) = pulls.try_join_next() {
            joined(ended);
        }
        let all = || readable_queues(&shared.fetcher.settings.topic, &route);
        let queues = shared.pull.queues.clone().unwrap_or_else(all);
        let began = if watcher.has_failed() { began.passed() } else { began };
        let start = start.get_or_insert_with(|| GroupStart::new(began, queues.clone()));
        end_removed(shared, &queues, &mut running);
        shared.fetcher.window.set_requesters(queues.len());
        for queue in queues {
            running.entry(queue).or_insert_with_key(|queue| {
                let queue = shared.assignment.queue(queue.clone());
                let sink = WindowSink {
                    shared: Arc::clone(shared),
                    queue: Arc::clone(&queue),
                    start: Arc::clone(start),
                };
                pulls.spawn(QueuePuller::new(Arc::clone(&shared.fetcher), queue, sink).run())
            });
        }
    }
}

/// Ends the tasks of queues that their broker does not have any more. A broker that is not in the route may be restarted.
fn end_removed(
    shared: &PullShared,
    queues: &[MessageQueue],
    running: &mut HashMap<MessageQueue, AbortHandle>,
) {
    let brokers: HashSet<_> = queues.iter().map(MessageQueue::broker).collect();
    let queues: HashSet<_> = queues.iter().collect();
    running.retain(|queue, pull| {
        let is_kept = queues.contains(queue) || !brokers.contains(queue.broker());
        if !is_kept {
            tracing::warn!(%queue, "a queue was removed: messages that are left in it are not received");
            pull.abort();
            shared.assignment.remove(queue);
        }
        is_kept
    });
}

/// Time for the first pull, which creates the group at its broker. Until then commits are refused.
const FIRST_COMMIT: Duration = Duration::from_millis(500);
/// How often the queues are checked for dropped messages.
const DROP_CHECK: Duration = Duration::from_secs(5);
/// The pause after a warning about them.
const DROP_WARNING: Duration = Duration::from_secs(55);
