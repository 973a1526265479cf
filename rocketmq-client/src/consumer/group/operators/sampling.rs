//! The figures that a member takes at intervals: its totals, and its lag.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    consumer::{fetch::buffer::QueueState, group::member::Member},
    offsets::Offsets,
};

/// Takes the figures of the topic with this index. Never ends.
pub(in crate::consumer::group) async fn run(member: Arc<Member>, topic: usize) {
    let mut lag = member.metrics[topic].lag();
    loop {
        sleep(INTERVAL).await;
        member.fetcher.topics[topic].statistics.sample();
        if cfg!(feature = "metrics") {
            refresh_ends(&member, topic).await;
            let lags = member.queues_of(topic).into_iter().filter_map(|queue| queue.read(lag_of)?);
            lag.set(lags.fold(0, u64::saturating_add));
        }
    }
}

/// Each pull tells the end of its queue. But the lag matters most where pulls have stopped, because the queue is paused or stuck.
async fn refresh_ends(member: &Member, topic: usize) {
    // Brokers end held requests up to 5 s late.
    let max_age = member.fetcher.topics[topic].settings.poll_time + INTERVAL;
    let is_stale = |queue: &QueueState| {
        queue.activity.end.map_or(queue.activity.responded, |(_, at)| at).elapsed() > max_age
    };
    let stale = member.fetcher.queues(|queue| queue.id.topic == topic && is_stale(queue));
    if stale.is_empty() {
        return;
    }
    let names: Vec<_> = stale.iter().map(|queue| queue.name.clone()).collect();
    let ends = Offsets::repeated(Arc::clone(&member.client)).with_replicas().latest(names).await;
    for (queue, (_, end)) in stale.into_iter().zip(ends) {
        if let Ok(end) = end {
            queue.update(|state| state.activity.end = Some((end, Instant::now())));
        }
    }
}

fn lag_of(queue: &QueueState) -> Option<u64> {
    let (end, _) = queue.activity.end?;
    end.saturating_sub(queue.offset()?).try_into().ok()
}

const INTERVAL: Duration = Duration::from_secs(5);
