//! The background tasks of a pull consumer: one for each queue, and one for the commits.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::SystemTime,
};

use tokio::{
    task::{AbortHandle, JoinSet},
    time::sleep,
};

use super::{poll::QueuePuller, position::QueuePosition, shared::PullShared};
use crate::{
    consumer::route_watcher::RouteWatcher, offsets::readable_queues, queue::MessageQueue, tasks::joined,
};

/// Pulls and commits until the consumer closes, and then commits once more.
pub(super) async fn run(shared: Arc<PullShared>) {
    // The shutdown of the client waits until the offsets are committed.
    let _finishing = shared.client.tasks.finishing_token();
    let mut pulls = JoinSet::new();
    let pull = async {
        tokio::join!(pull_all(&shared, &mut pulls), commit_regularly(&shared), follow_resets(&shared))
    };
    shared.closing.run_until_cancelled(pull).await;
    pulls.shutdown().await;
    drop(shared.window.close());
    drop(shared.commit().await);
}

async fn commit_regularly(shared: &PullShared) {
    loop {
        sleep(shared.settings.commit_interval).await;
        drop(shared.commit().await);
    }
}

/// Moves queues to the offsets that an operator has chosen. The broker has not stored them.
async fn follow_resets(shared: &PullShared) {
    loop {
        for (queue, offset) in shared.subscription.next_reset().await {
            shared.assignment.queue(queue).seek(QueuePosition::Offset(offset));
        }
        drop(shared.commit().await);
    }
}

/// Starts a task for each queue, also for those that the route gets later.
async fn pull_all(shared: &Arc<PullShared>, pulls: &mut JoinSet<()>) {
    let (mut running, mut start) = (HashMap::new(), shared.settings.start);
    let (began, mut is_first) = (SystemTime::now(), true);
    let mut watcher = RouteWatcher::new(&shared.client.routes, &shared.monitor);
    loop {
        let route = watcher.next(&shared.window).await;
        while let Some(ended) = pulls.try_join_next() {
            joined(ended);
        }
        if start == QueuePosition::Latest && (watcher.has_failed() || !is_first) {
            // A queue that is found later may have messages already.
            start = QueuePosition::Time(began);
        }
        is_first = false;
        let all = || readable_queues(&shared.settings.topic, &route);
        let queues = shared.settings.queues.clone().unwrap_or_else(all);
        end_removed(shared, &queues, &mut running);
        shared.window.set_requesters(queues.len());
        for queue in queues {
            running.entry(queue).or_insert_with_key(|queue| {
                let queue = shared.assignment.queue(queue.clone());
                pulls.spawn(QueuePuller::new(Arc::clone(shared), queue, start).run())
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
            pull.abort();
            shared.assignment.remove(queue);
        }
        is_kept
    });
}
