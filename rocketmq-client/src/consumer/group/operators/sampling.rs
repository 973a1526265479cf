//! Periodically samples a member's totals, lag and load.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use crate::consumer::{
    fetch::{self, load::listed_lag},
    group::member::Member,
    offsets::stranded::OwnRetries,
};

/// Samples until the main task aborts it.
pub(in crate::consumer::group) async fn run(member: Arc<Member>) {
    let awaits_queue = || !member.awaited_queues().is_empty();
    let own = OwnRetries::Group { member_id: &member.id };
    tokio::join!(sample_topics(&member), fetch::load::run(&member.fetcher, own, awaits_queue));
}

async fn sample_topics(member: &Member) {
    let mut gauges = Vec::from_iter(member.metrics.iter().map(|metrics| metrics.lag()));
    loop {
        sleep(STATISTICS_INTERVAL).await;
        for (index, (topic, gauge)) in member.fetcher.topics.iter().zip(&mut gauges).enumerate() {
            topic.statistics.sample();
            let missing = member.fetcher.monitor().consumer.load().lock().missing_lag(&topic.name);
            gauge.set(member.fetcher.window.read(|buffer| {
                let of_topic = buffer.queues().filter(|queue| queue.id.topic == index);
                of_topic
                    .filter_map(|queue| listed_lag(queue, &member.fetcher))
                    .fold(missing, u64::saturating_add)
            }));
        }
    }
}

/// How often the statistics and the lag gauges are updated.
const STATISTICS_INTERVAL: Duration = Duration::from_secs(5);
