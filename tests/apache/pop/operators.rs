//! Operator changes to a topic or group while a consumer is running or stopped, and a consumer that is slower
//! than its invisible time.

use std::{
    collections::BTreeSet,
    convert::identity,
    io,
    num::NonZeroUsize,
    sync::{Mutex, OnceLock},
    time::Duration,
};

use rocketmq_client::{PopConsumer, PopConsumerBuilder, ReceivedMessage, StartPosition};
use rocketmq_tests::apache::Cluster;
use tokio::time::{sleep, timeout};

use crate::{
    pop::{
        outcomes::topic_at,
        scenarios::{PATIENCE, Topic, ack_all, build, growing_topic},
    },
    support::setup::{cluster_of, serving_consumers},
};

/// A broker whose own POP start treats every queue as if its first message were no longer in memory.
fn cluster() -> &'static Cluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    CLUSTER.get_or_init(|| {
        cluster_of(serving_consumers("broker-a").with("initPopOffsetByCheckMsgInMem", "false"))
    })
}

async fn started(topic: &Topic<'_>) -> PopConsumer {
    let consumer = build(topic.consumer(&topic.client()).start(StartPosition::Latest).poll_time(SECOND));
    consumer.start().await.expect("a running broker");
    consumer
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_that_are_added_under_a_stopped_group_are_read_from_their_start() {
    growing_topic(topic_at(cluster(), "grown"), identity).await;
    growing_topic(topic_at(cluster(), "grown-in-order"), PopConsumerBuilder::ordered).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_consumer_follows_the_number_of_queues() {
    let topic = topic_at(cluster(), "resized");
    topic.send(0, 100..110).await;
    cluster().wait_for_index().expect("a running broker");
    let consumer = started(&topic).await;
    topic.resize(2);
    topic.send(1, 0..10).await;
    topic.resize(1);
    topic.send(0, 10..20).await;
    let received = ack_all(&consumer, 10..20).await;
    assert!(received.iter().all(|it| matches!(it.body()[0], 10..20)), "{received:?}");
    topic.resize(2);
    ack_all(&consumer, 0..10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_is_followed_by_a_running_and_a_stopped_consumer() {
    let topic = topic_at(cluster(), "reset");
    let reset = |offset| cluster().reset_offset(topic.name, topic.name, 0, offset).expect("a running broker");
    let consumer = started(&topic).await;
    topic.send(0, 0..10).await;
    ack_all(&consumer, 0..10).await;
    reset(0);
    ack_all(&consumer, 0..10).await;
    consumer.shutdown(PATIENCE).await;
    reset(5);
    assert_eq!(ack_all(&started(&topic).await, 5..10).await.len(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_created_again_is_read_from_its_start() {
    let topic = topic_at(cluster(), "recreated");
    let recreate = async || {
        // The broker stores the offset of a delivery in the background.
        sleep(SECOND).await;
        cluster().request(0, DELETE_TOPIC, &[("topic", topic.name)], "").expect("a running broker");
        topic.resize(1);
    };
    let consumer = started(&topic).await;
    topic.send(0, 0..10).await;
    ack_all(&consumer, 0..10).await;
    recreate().await;
    topic.send(0, 10..30).await;
    ack_all(&consumer, 10..30).await;
    consumer.shutdown(PATIENCE).await;
    recreate().await;
    topic.send(0, 30..60).await;
    ack_all(&build(topic.consumer(&topic.client())), 30..60).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_handler_that_never_fails_makes_no_dead_letters() {
    let topic = topic_at(cluster(), "slow");
    topic.send(0, 0..20).await;
    let consumer = build(topic.consumer(&topic.client()).max_attempts(1).invisible_time(5 * SECOND));
    let seen = Mutex::new(BTreeSet::new());
    let run = consumer.run(NonZeroUsize::MIN, |message: ReceivedMessage| {
        let mut seen = seen.lock().unwrap();
        if seen.insert(message.body()[0]) && seen.len() == 20 {
            consumer.close();
        }
        async {
            sleep(SECOND).await;
            io::Result::Ok(())
        }
    });
    timeout(3 * PATIENCE, run).await.expect("all messages are processed").unwrap();
    topic.assert_dead_letters(0).await;
}

const DELETE_TOPIC: i32 = 215;
const SECOND: Duration = Duration::from_secs(1);
