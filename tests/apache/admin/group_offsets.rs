//! The commands of `rmq` that read or set the offsets of whole groups.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rocketmq_client::{Message, MessageQueue, SendOptions};
use rocketmq_tests::apache::Cluster;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::commands::run;
use crate::support::setup::{BUDGET, client, cluster_for_consumers, cluster_of_version_four};

fn queue(topic: &str, id: u32) -> MessageQueue {
    MessageQueue::new(topic, "broker-a", id)
}

async fn send(cluster: &Cluster, topic: &str, ids: &[u32]) {
    let producer = client(cluster).producer("apache-suite").timeout(BUDGET).build().expect("valid settings");
    for id in ids {
        let mut options = SendOptions::default();
        options.queue = Some(queue(topic, *id));
        producer.send_with(Message::new(topic, "body"), options).await.expect("a running broker");
    }
    cluster.wait_for_index().expect("a running broker");
}

/// Creates `group` with these offsets in the first queues of `topic`.
async fn create(cluster: &Cluster, group: &str, topic: &str, offsets: &[i64]) {
    run(cluster, &format!("group create -g {group}"), 0);
    let offsets = (0..).zip(offsets).map(|(id, offset)| (queue(topic, id), *offset));
    client(cluster).offsets().timeout(BUDGET).commit(group, offsets).await.into_complete().expect("a broker");
}

fn column(lines: &[Value], name: &str) -> Value {
    lines.iter().map(|line| line[name].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_is_reset_like_another_has_its_offsets_and_its_lag() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        cluster.create_topic("alike", 3).unwrap();
        send(cluster, "alike", &[0, 0, 1, 1, 1]).await;
        create(cluster, "alike-old", "alike", &[0, 2]).await;
        create(cluster, "alike-new", "alike", &[]).await;
        let listed = run(cluster, "group list -t alike --lag", 0);
        assert_eq!([column(&listed, "group"), column(&listed, "lag")], [json!(["alike-old"]), json!([3])]);
        let committed = || column(&run(cluster, "offsets -t alike -g alike-new", 0), "committed");
        run(cluster, "group reset -g alike-new --like alike-old --yes", 0);
        assert_eq!(committed(), json!([0, 2, null]));
        // Version 5 ignores commits until a pull has learned of this reset.
        run(cluster, "group reset -g alike-new -t alike --to latest --yes", 0);
        run(cluster, "group reset -g alike-new --like alike-old -t alike --yes", 0);
        assert_eq!(committed(), json!([0, 2, 0]));
        let mut listed = run(cluster, "group list --lag", 0);
        listed.retain(|it| it["group"].as_str().unwrap().starts_with("alike-"));
        assert_eq!(column(&listed, "lag"), json!([3, 3]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_of_a_reset_to_a_time_is_exact_in_busy_quiet_and_empty_queues() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        cluster.create_topic("timed-plan", 3).unwrap();
        create(cluster, "timed-plan", "timed-plan", &[0, 0, 0]).await;
        send(cluster, "timed-plan", &[0, 1, 1]).await;
        sleep(Duration::from_millis(20)).await;
        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
        sleep(Duration::from_millis(20)).await;
        send(cluster, "timed-plan", &[0, 0]).await;
        for line in run(cluster, &format!("group reset -g timed-plan -t timed-plan --to {time} --yes"), 0) {
            assert_eq!(column(line["queues"].as_array().unwrap(), "to"), json!([1, 2, 0]), "{line}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_described_in_a_topic_of_batches_with_an_empty_queue() {
    let cluster = cluster_for_consumers();
    cluster.create_topic_of_batches("described-batches", 2).unwrap();
    send(cluster, "described-batches", &[0, 0, 0]).await;
    create(cluster, "described-batches", "described-batches", &[1]).await;
    run(cluster, "group describe -g described-batches", 0);
    let found = client(cluster).admin().timeout(BUDGET).describe_group("described-batches").await.unwrap();
    let queues = Vec::from_iter(found.queues().map(|it| (it.lag(), it.lag_time.is_some())));
    assert_eq!(queues, [(Some(2), true), (None, false)]);
}
