//! The ends of the source's queues, and how `--follow` keeps them up to date for topics that are not read.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt as _, stream};
use indicatif::ProgressBar;
use rocketmq_client::MessageQueue;
use tokio::{sync::watch, time::sleep};

use super::cluster::{MAX_LOOKUPS, Topic, TopicPair};
use crate::error::CommandError;

/// The ends of the queues whose brokers have responded, by topic.
#[derive(Default)]
pub(super) struct Ends(BTreeMap<String, Vec<(MessageQueue, i64)>>);

impl Ends {
    pub(super) fn of(&self, topic: &Topic<'_>) -> &[(MessageQueue, i64)] {
        self.0.get(topic.name).map_or(&[], Vec::as_slice)
    }
}

impl FromIterator<(MessageQueue, i64)> for Ends {
    fn from_iter<I: IntoIterator<Item = (MessageQueue, i64)>>(queues: I) -> Self {
        let mut ends = Self::default();
        for (queue, end) in queues {
            ends.0.entry(queue.topic().to_owned()).or_default().push((queue, end));
        }
        ends
    }
}

/// Publishes the current ends of `topics` again and again. Returns only if an outage lasts too long.
pub(super) async fn poll(
    topics: &[TopicPair<'_>],
    ends: &watch::Sender<Ends>,
    bar: &ProgressBar,
) -> CommandError {
    let cluster = topics[0].from.cluster;
    let count: usize = topics.iter().map(|topic| topic.from.queues.len()).sum();
    let interval = TIME_PER_QUEUE.saturating_mul(count.try_into().unwrap_or(u32::MAX)).max(MIN_INTERVAL);
    let mut outage = cluster.outage();
    loop {
        sleep(interval).await;
        let queues = stream::iter(topics).map(|topic| current_queues(&topic.from)).buffered(MAX_LOOKUPS);
        let results = cluster.offsets.latest(queues.concat().await).await;
        ends.send_replace(
            results.iter().filter_map(|(queue, end)| Some((queue.clone(), *end.ok()?))).collect(),
        );
        match results.into_complete() {
            Ok(_) => outage.end(bar),
            Err(error) => {
                if let Err(too_long) = outage.fail(error, bar) {
                    return too_long;
                }
            }
        }
    }
}

/// The queues in the client's current route, and those of the brokers that have left it since the start.
async fn current_queues(topic: &Topic<'_>) -> Vec<MessageQueue> {
    let mut queues = topic.cluster.offsets.queues(topic.name).await.unwrap_or_default();
    let is_listed = |known: &MessageQueue| {
        // A queue of a static topic may have moved to another broker.
        let is_static = topic.is_static();
        queues.iter().any(|it| if is_static { it.id() == known.id() } else { it.broker() == known.broker() })
    };
    let absent = Vec::from_iter(topic.queues.iter().filter(|known| !is_listed(known)).cloned());
    queues.extend(absent);
    queues
}

const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Limits the load of a large cluster to 500 requests per second.
const TIME_PER_QUEUE: Duration = Duration::from_millis(2);
