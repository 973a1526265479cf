//! The groups that move: where they stop at the source, and what they receive at the target.

use std::collections::{BTreeMap, BTreeSet};

use rocketmq_client::{MessageQueue, QueuePosition, ReceivedMessage};
use rocketmq_tests::apache::{Cluster, run_java};
use tokio::time::timeout;

use super::{TOPICS, succeed};
use crate::support::setup::{BUDGET, RESTART, client};

/// Each group with its topics. `billing` is Java's, and stops early. `audit` stops in the middle of each
/// queue, and `mail` at the start, where version 4 reports the same offset as for a group that has none.
pub(super) const GROUPS: [(&str, &[&str]); 3] =
    [("billing", &TOPICS), ("audit", &["orders", "refunds"]), ("mail", &["payments"])];

pub(super) async fn start_at_source(old: &Cluster) {
    for (group, _) in GROUPS {
        succeed(&format!("group create -n {} -g {group} --max-retries 3", old.namesrv())).await;
    }
    old.wait_for_index().expect("running brokers");
    assert!(drain(old).len() > 1_000);
}

pub(super) async fn stop_at_source(old: &Cluster) {
    let offsets = client(old).offsets().timeout(BUDGET);
    for ((group, topics), percent) in GROUPS[1..].iter().zip([60, 0]) {
        for topic in *topics {
            let ends = offsets.latest(offsets.queues(topic).await.expect("a topic")).await;
            let ends = ends.into_complete().expect("running brokers").into_iter();
            let stops = ends.map(|(queue, end)| (queue, end * percent / 100));
            offsets.commit(group, stops).await.into_complete().expect("running brokers");
        }
    }
}

/// Checks that each group receives what it has not consumed at the source. In the `exact` topics it must
/// receive nothing else, and each queue's messages in their order.
pub(super) async fn check_at_target(old: &Cluster, new: &Cluster, exact: &[&str]) {
    new.wait_for_index().expect("running brokers");
    let offsets = client(old).offsets().timeout(BUDGET);
    for (group, topics) in GROUPS {
        let described = client(new).admin().timeout(BUDGET).describe_group(group).await.expect("a group");
        for outcome in &described.brokers {
            let options = outcome.result.as_ref().expect("a running broker").options;
            assert_eq!(options.map(|it| it.max_retries), Some(3));
        }
        assert_eq!(
            BTreeSet::from_iter(described.queues().map(|it| it.queue.topic())),
            BTreeSet::from_iter(topics.iter().copied())
        );
        assert!(described.queues().all(|it| it.committed.is_some()), "{described:?}");
        let received = if group == "billing" { drain(new) } else { pull(new, group, topics).await };
        let distinct = BTreeSet::from_iter(received.iter().map(String::as_str));
        for topic in topics {
            let committed = offsets.committed(group, offsets.queues(topic).await.expect("a topic")).await;
            let committed = BTreeMap::from_iter(committed.into_complete().expect("running brokers"));
            let originals = stored(old, topic).await;
            let waiting = Vec::from_iter(
                originals.iter().filter(|it| Some(it.queue_offset()) >= committed[it.queue()]),
            );
            let missed = waiting.iter().filter(|it| !distinct.contains(it.message_id())).count();
            let by_id = BTreeMap::from_iter(originals.iter().map(|it| (it.message_id(), it)));
            let got = Vec::from_iter(received.iter().filter_map(|id| by_id.get(&**id).copied()));
            println!(
                "{group} in {topic}: {} of {} waited, {} received",
                waiting.len(),
                originals.len(),
                got.len()
            );
            assert!(!waiting.is_empty() && missed == 0, "{group} has missed {missed} of {topic}");
            assert!(!exact.contains(topic) || by_queue(&got) == by_queue(&waiting), "{group} in {topic}");
        }
    }
}

/// All messages of `topic`, those of a queue in their order.
pub(super) async fn stored(cluster: &Cluster, topic: &str) -> Vec<ReceivedMessage> {
    let client = client(cluster);
    let admin = client.admin().timeout(BUDGET);
    let mut messages = Vec::new();
    for queue in client.offsets().timeout(BUDGET).queues(topic).await.expect("a topic") {
        let mut offset = 0;
        loop {
            let page = admin.read_queue(&queue, offset).await.expect("a running broker");
            messages.extend(page.messages.into_iter().map(|message| message.expect("a readable message")));
            offset = page.next_offset;
            if offset >= page.offsets.end {
                break;
            }
        }
    }
    messages
}

fn by_queue<'a>(messages: &[&'a ReceivedMessage]) -> BTreeMap<&'a MessageQueue, Vec<i64>> {
    let mut queues = BTreeMap::<_, Vec<_>>::new();
    for message in messages {
        queues.entry(message.queue()).or_default().push(message.queue_offset());
    }
    queues
}

/// The ids of the originals whose copies Java's consumer receives for `billing`.
fn drain(cluster: &Cluster) -> Vec<String> {
    let namesrv = cluster.namesrv().to_string();
    let printed = run_java("5.5.0", "Drain", &[&[&*namesrv, "billing"][..], &TOPICS].concat());
    printed.unwrap_or_else(|error| panic!("{error}")).lines().map(str::to_owned).collect()
}

/// The same for our consumer. Without an offset it would receive nothing, as Java's may.
async fn pull(cluster: &Cluster, group: &str, topics: &[&str]) -> Vec<String> {
    let client = client(cluster);
    let described = client.admin().timeout(BUDGET).describe_group(group).await.expect("a group");
    let mut received = Vec::new();
    for topic in topics {
        let lag =
            described.queues().filter(|it| it.queue.topic() == *topic).filter_map(|it| it.lag()).sum::<i64>();
        let consumer =
            client.pull_consumer(group, *topic).start(QueuePosition::Latest).build().expect("valid settings");
        for _ in 0..lag {
            let message = timeout(RESTART, consumer.receive()).await.expect("in time").expect("a message");
            received.push(message.property("ORIGINAL_MSG_ID").expect("a copy").to_owned());
            message.ack();
        }
    }
    client.shutdown(BUDGET).await;
    received
}
