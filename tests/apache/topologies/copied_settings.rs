//! `rmq copy --create` gives topics and groups the settings that they have at the source.

use rocketmq_client::Message;
use rocketmq_tests::apache::Cluster;
use serde_json::{Value, json};

use crate::support::{
    rmq::words,
    setup::{
        BUDGET, ChangedSetting, client, cluster_for_consumers, cluster_of_version_four, pair, producer,
        started,
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn a_priority_topic_keeps_one_queue_for_each_priority_at_each_broker() {
    let (old, new, topic) = (cluster_for_consumers(), pair().lock().await, "created-priority");
    old.create_typed_topic(topic, 4, "PRIORITY").expect("a running broker");
    let producer = started(producer(old.namesrv())).await;
    for priority in [0, 1, 2, 3, 3, 2, 1, 0] {
        producer.send(Message::new(topic, "job").with_priority(priority)).await.expect("a running broker");
    }
    old.wait_for_index().expect("a running broker");
    copy(old, &new, &format!("-t {topic} -g {topic} --to-brokers broker-a,broker-b")).await;
    for broker in 0..2 {
        assert_eq!(topic_settings(&new, broker, topic)["writeQueueNums"], 4);
    }
    new.wait_for_index().expect("running brokers");
    let offsets = client(&new).offsets().timeout(BUDGET);
    let ends = offsets.latest(offsets.queues(topic).await.unwrap()).await.into_complete().unwrap();
    let mut counts = [0; 4];
    ends.iter().for_each(|(queue, end)| counts[queue.id() as usize] += *end);
    assert_eq!(counts, [2; 4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn attributes_and_retry_policies_are_copied_and_a_refused_one_is_named() {
    let (old, new) = (cluster_for_consumers(), pair().lock().await);
    let mixed = ChangedSetting::new(old, 0, "enableMixedMessageType", true);
    let topics = [
        ("created-lite", "+message.type=LITE,+lite.topic.expiration=60"),
        ("created-compacted", "+cleanup.policy=COMPACTION"),
        ("created-batches", "+queue.type=BatchCQ"),
        ("created-mixed", "+message.type=MIXED,+reserve.time=48,+queue.type=BatchCQ"),
    ];
    topics.iter().for_each(|(topic, attributes)| create_topic(old, topic, attributes));
    drop(mixed);
    let producer = started(producer(old.namesrv())).await;
    for (topic, key) in topics.iter().flat_map(|(topic, _)| ["a", "b", "c"].map(|key| (*topic, key))) {
        producer.send(Message::new(topic, "x").with_keys([key])).await.expect("a running broker");
    }
    old.wait_for_index().expect("a running broker");
    create_group(old, "created-group");
    commit_start(old, "created-group", "created-lite").await;
    let names = String::from_iter(topics.map(|(topic, _)| format!("-t {topic} ")));
    let options = format!("{names}-g created-mover --to-brokers broker-a,broker-b --groups created-group");
    let text = copy(old, &new, &options).await;
    for broker in 0..2 {
        for (topic, _) in &topics[..3] {
            let [original, copy] = [topic_settings(old, 0, topic), topic_settings(&new, broker, topic)];
            assert_eq!(copy["attributes"], original["attributes"], "{topic}");
        }
        let kept = json!({"reserve.time": "48", "queue.type": "BatchCQ"});
        assert_eq!(topic_settings(&new, broker, "created-mixed")["attributes"], kept);
        assert_eq!(group_settings(&new, broker, "created-group"), group_settings(old, 0, "created-group"));
    }
    assert!(text.contains("stored 12 messages"), "{text}");
    assert!(text.contains("these settings of the topic created-mixed: message.type=MIXED"), "{text}");
    assert_eq!(text.matches("these settings").count(), 1, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_that_version_four_does_not_keep_are_named() {
    let (old, new) = (cluster_for_consumers(), cluster_of_version_four());
    create_topic(old, "lost-fifo", "+message.type=FIFO,+reserve.time=48");
    create_topic(old, "lost-nothing", "+message.type=NORMAL");
    create_group(old, "lost-policy");
    old.create_group("lost-none").expect("a running broker");
    for group in ["lost-policy", "lost-none"] {
        commit_start(old, group, "lost-fifo").await;
    }
    let options =
        "-t lost-fifo -t lost-nothing -g lost-mover --to-brokers broker-a --groups lost-policy,lost-none";
    let text = copy(old, new, options).await;
    assert!(text.contains("the topic lost-fifo: message.type=FIFO, reserve.time=48"), "{text}");
    let (_, of_group) = text.split_once("the group lost-policy:").expect("a warning");
    assert!(of_group.contains("groupRetryPolicy=") && of_group.contains("priority.factor=50"), "{text}");
    assert_eq!(text.matches("these settings").count(), 2, "{text}");
}

/// Runs a copy that must succeed, and returns its output.
async fn copy(old: &Cluster, new: &Cluster, options: &str) -> String {
    let sides = format!("-n {} --brokers broker-a --to-namesrv {}", old.namesrv(), new.namesrv());
    let (code, text) = words(&format!("copy {sides} --create --timeout 60s {options}")).await;
    assert_eq!(code, Some(0), "{text}");
    text
}

fn create_topic(cluster: &Cluster, topic: &str, attributes: &str) {
    cluster.create_topic_with(topic, 2, attributes).expect("a running broker");
}

/// Creates a group with settings that only version 5 has.
fn create_group(cluster: &Cluster, group: &str) {
    let policy = json!({"type": "CUSTOMIZED", "customizedRetryPolicy": {"next": [1_000, 7_000]}});
    let settings = json!({
        "groupName": group, "retryMaxTimes": 3, "consumeTimeoutMinute": 7, "groupRetryPolicy": policy,
        "attributes": {"+priority.factor": "50"},
    });
    cluster.request(0, CREATE_GROUP, &[], &settings.to_string()).expect("a running broker");
}

/// Gives `group` offsets, without which it is not moved.
async fn commit_start(cluster: &Cluster, group: &str, topic: &str) {
    let offsets = client(cluster).offsets().timeout(BUDGET);
    let starts = offsets.queues(topic).await.expect("a topic").into_iter().map(|queue| (queue, 0));
    offsets.commit(group, starts).await.into_complete().expect("a running broker");
}

fn topic_settings(cluster: &Cluster, broker: usize, topic: &str) -> Value {
    cluster.request(broker, TOPIC_SETTINGS, &[("topic", topic)], "").expect("a topic").parse().expect("JSON")
}

fn group_settings(cluster: &Cluster, broker: usize, group: &str) -> Value {
    cluster.request(broker, GROUP_SETTINGS, &[("group", group)], "").expect("a group").parse().expect("JSON")
}

const CREATE_GROUP: i32 = 200;
const TOPIC_SETTINGS: i32 = 351;
const GROUP_SETTINGS: i32 = 352;
