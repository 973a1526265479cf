//! The pull consumer against real Apache brokers of both major versions.

use std::time::Duration;

use rocketmq_client::{
    Client, InvalidOffset, Message, MessageFilter, PullConsumer, PullConsumerBuilder, PulledMessage,
    QueuePosition, ReceiveError,
};
use rocketmq_tests::apache::Cluster;
use tokio::time::timeout;

use crate::{
    pop::basics::{OWN_MESSAGES, PATIENCE, assert_same_as_java, send, send_with_java},
    support::{
        setup::{BUDGET, client, cluster_for_consumers, cluster_of_version_four},
        workload,
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn version_five_returns_the_messages_of_both_producers_as_to_apaches_consumer() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("pulled", 4).expect("a running broker");
    assert_pulled(cluster, "pulled", OWN_MESSAGES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn version_four_returns_the_messages_of_both_producers_as_to_apaches_consumer() {
    let cluster = cluster_of_version_four();
    cluster.create_topic("pulled", 4).expect("a running broker");
    assert_pulled(cluster, "pulled", OWN_MESSAGES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_that_are_stored_as_one_record_are_pulled_as_apaches_consumer_receives_them() {
    let cluster = cluster_for_consumers();
    cluster.create_topic_of_batches("pulled-batches", 1).expect("a running broker");
    assert_pulled(cluster, "pulled-batches", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_versions_continue_and_move_a_group_as_the_consumer_says() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        cluster.create_topic("moving", 1).expect("a running broker");
        let client = client(cluster);
        for tag in ["a", "b", "a", "a", "b", "a"] {
            send(&client, [Message::new("moving", tag).with_tag(tag)]).await;
        }
        cluster.wait_for_index().expect("a running broker");
        let tagged = || from_start(&client, "moving").filter(MessageFilter::tags(["a"]));
        let consumer = tagged().build().expect("the settings are valid");
        assert_eq!(receive(&consumer, 2).await, [0, 2]);
        consumer.commit().await.into_complete().expect("a new group can commit");
        assert_eq!(consumer.shutdown(BUDGET).await.uncommitted, 0);
        assert_eq!(committed(&client, "moving").await, [Some(3)]);

        let consumer = tagged().invalid_offset(InvalidOffset::Fail).build().expect("the settings are valid");
        assert_eq!(receive(&consumer, 2).await, [3, 5]);
        let queues = client.offsets().timeout(BUDGET).queues("moving").await.expect("the topic exists");
        for offset in [-3, 1_000] {
            consumer.seek(queues.clone(), QueuePosition::Offset(offset));
            let error = timeout(PATIENCE, consumer.receive()).await.expect("an error in time").unwrap_err();
            assert!(matches!(error, ReceiveError::InvalidOffset { earliest: 0, latest: 6, .. }), "{error}");
        }
        // Add a message for the seek to skip, so that the commit shows when the seek has found the end.
        send(&client, [Message::new("moving", "passed").with_tag("a")]).await;
        cluster.wait_for_index().expect("a running broker");
        consumer.seek(queues, QueuePosition::Latest);
        tokio::select! {
            received = consumer.receive() => panic!("{received:?}"),
            () = wait_for_commit(cluster, "moving", 7) => {}
        }
        send(&client, [Message::new("moving", "new").with_tag("a")]).await;
        assert_eq!(receive(&consumer, 1).await, [7]);
        consumer.shutdown(BUDGET).await;
        assert_eq!(committed(&client, "moving").await, [Some(8)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_consumer_follows_a_reset_of_its_offset() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("reset", 1).expect("a running broker");
    let client = client(cluster);
    send(&client, (0..5).map(|number| Message::new("reset", number.to_string()))).await;
    let consumer = from_start(&client, "reset").poll_time(Duration::from_secs(1)).build();
    let consumer = consumer.expect("the settings are valid");
    assert_eq!(receive(&consumer, 5).await, [0, 1, 2, 3, 4]);
    cluster.reset_offset("pulling-reset", "reset", 0, 2).expect("a running broker");
    assert_eq!(receive(&consumer, 3).await, [2, 3, 4]);
    assert_eq!(consumer.shutdown(BUDGET).await.uncommitted, 0);
    assert_eq!(committed(&client, "reset").await, [Some(5)]);
}

pub(crate) fn from_start(client: &Client, topic: &str) -> PullConsumerBuilder {
    client.pull_consumer(format!("pulling-{topic}"), topic).start(QueuePosition::Earliest)
}

pub(crate) async fn next(consumer: &PullConsumer) -> PulledMessage {
    let received = timeout(PATIENCE, consumer.receive()).await.expect("a message in time");
    received.unwrap_or_else(|error| panic!("{error}"))
}

/// Receives and acks the next messages, and returns their offsets.
pub(crate) async fn receive(consumer: &PullConsumer, messages: usize) -> Vec<i64> {
    let mut offsets = Vec::new();
    for _ in 0..messages {
        let message = next(consumer).await;
        offsets.push(message.queue_offset());
        message.ack();
    }
    offsets
}

/// The committed offset of each queue.
pub(crate) async fn committed(client: &Client, topic: &str) -> Vec<Option<i64>> {
    let offsets = client.offsets().timeout(BUDGET);
    let queues = offsets.queues(topic).await.expect("the topic exists");
    let committed = offsets.committed(&format!("pulling-{topic}"), queues).await;
    committed.into_complete().expect("a running broker").into_iter().map(|(_, offset)| offset).collect()
}

/// Waits until the only queue of `topic` has this committed offset.
pub(crate) async fn wait_for_commit(cluster: &Cluster, topic: &str, offset: i64) {
    let client = client(cluster);
    let is_committed = async {
        while committed(&client, topic).await != [Some(offset)] {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, is_committed).await.expect("the commit");
}

/// Sends `own` messages with our producer and some with Apache's, and compares each with what Apache's
/// consumer receives. Then checks that all are committed.
async fn assert_pulled(cluster: &Cluster, topic: &str, own: usize) {
    let client = client(cluster);
    let sent = send(&client, (0..own).map(|number| workload::message(topic, number))).await.len()
        + send_with_java(cluster, topic).len();
    let consumer = from_start(&client, topic).build().expect("the settings are valid");
    let mut received = Vec::new();
    for _ in 0..sent {
        let pulled = next(&consumer).await;
        pulled.ack();
        received.push(pulled.message().clone());
    }
    assert_same_as_java(cluster, topic, received);
    let report = consumer.shutdown(BUDGET).await;
    assert_eq!((report.uncommitted, report.unacked), (0, 0));
    let offsets = client.offsets().timeout(BUDGET);
    let latest = offsets.latest(offsets.queues(topic).await.expect("the topic exists")).await;
    let latest =
        latest.into_complete().expect("a running broker").into_iter().map(|(_, offset)| Some(offset));
    assert_eq!(committed(&client, topic).await, latest.collect::<Vec<_>>());
}
