//! The figures that a member takes at intervals: its totals, and its lag.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{member::Member, owned_queue::OwnedQueue, topic::GroupTopic};

/// Never ends by itself.
pub(super) async fn run(member: Arc<Member>, topic: Arc<GroupTopic>) {
    let mut lag = topic.metrics.lag();
    loop {
        sleep(INTERVAL).await;
        topic.statistics.sample();
        if cfg!(feature = "metrics") {
            let queues = member.queues_of(&topic);
            refresh_ends(&topic, &queues).await;
            lag.set(queues.iter().filter_map(|queue| lag_of(queue)).fold(0, u64::saturating_add));
        }
    }
}

/// Each pull tells the end of its queue. But the lag matters most where pulls have stopped, because the queue is paused or stuck.
async fn refresh_ends(topic: &GroupTopic, queues: &[Arc<OwnedQueue>]) {
    // Brokers end held requests up to 5 s late.
    let max_age = topic.fetcher.settings.poll_time + INTERVAL;
    let is_stale = |queue: &&Arc<OwnedQueue>| {
        let contact = queue.activity.contact();
        contact.end.map_or(contact.pull.0, |(_, at)| at).elapsed() > max_age
    };
    let stale: Vec<_> = queues.iter().filter(is_stale).collect();
    if stale.is_empty() {
        return;
    }
    let names: Vec<_> = stale.iter().map(|queue| queue.name().clone()).collect();
    let ends = topic.fetcher.offsets.latest(names).await;
    for (queue, (_, end)) in stale.into_iter().zip(ends.iter()) {
        if let Ok(end) = end {
            queue.activity.contact().end = Some((*end, Instant::now()));
        }
    }
}

fn lag_of(queue: &OwnedQueue) -> Option<u64> {
    let (end, _) = queue.activity.contact().end?;
    end.saturating_sub(queue.progress.position().1?).try_into().ok()
}

const INTERVAL: Duration = Duration::from_secs(5);
