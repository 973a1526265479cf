//! Static topics, whose queues have a number in the topic wherever they are.

use std::collections::BTreeSet;

use rocketmq_client::{Message, QueuePosition};
use tokio::time::timeout;

use crate::support::setup::{BUDGET, client, pair};

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_sent_to_the_queues_of_a_static_topic_and_pulled_from_them() {
    let cluster = pair().lock().await;
    cluster.create_static_topic("static", &["broker-a", "broker-b"], 5).expect("running brokers");
    let client = client(&cluster);
    let producer = client.producer("apache-suite").timeout(BUDGET).build().expect("valid settings");
    let mut sent = BTreeSet::new();
    for _ in 0..15 {
        let receipt = producer.send(Message::new("static", "body")).await.expect("running brokers");
        assert_eq!(receipt.attempts().len(), 1);
        sent.insert((receipt.queue().clone(), receipt.queue_offset(), receipt.message_id().to_owned()));
    }
    let offsets = client.offsets().timeout(BUDGET);
    let queues = offsets.queues("static").await.expect("the topic exists");
    let names: Vec<_> = queues.iter().map(|queue| (queue.broker(), queue.id())).collect();
    assert_eq!(names, [("broker-a", 0), ("broker-a", 2), ("broker-a", 4), ("broker-b", 1), ("broker-b", 3)]);
    cluster.wait_for_index().expect("running brokers");
    let latest = offsets.latest(queues).await.into_complete().expect("running brokers");
    assert!(latest.iter().all(|(_, offset)| *offset == 3), "{latest:?}");

    let consumer = client.pull_consumer("static-readers", "static").start(QueuePosition::Earliest);
    let consumer = consumer.build().expect("valid settings");
    let mut received = BTreeSet::new();
    for _ in 0..sent.len() {
        let message = timeout(BUDGET, consumer.receive()).await.expect("in time").expect("a message");
        received.insert((message.queue().clone(), message.queue_offset(), message.message_id().to_owned()));
        message.ack();
    }
    assert_eq!(received, sent);
    let committed = consumer.commit().await.into_complete().expect("running brokers");
    assert_eq!(committed.len(), 5);
    assert_eq!(cluster.dump("static").expect("running brokers").len(), sent.len());
}
