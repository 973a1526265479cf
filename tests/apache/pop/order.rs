//! Ordered messages, with the real broker.

use std::{collections::BTreeMap, time::Duration};

use rocketmq_client::{Consumer, Delivery};
use rocketmq_tests::apache::run_java;

use crate::{
    pop::basics::{from_start, next},
    support::setup::{client, cluster_for_consumers},
};

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_javas_ordered_producer_arrive_in_their_order_while_one_of_them_fails_twice() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("in-order", 4).expect("a running broker");
    let namesrv = cluster.namesrv().to_string();
    run_java("5.5.0", "ProduceInOrder", &[&namesrv, "in-order", KEYS, NUMBER])
        .unwrap_or_else(|error| panic!("{error}"));
    let stored = cluster.dump("in-order").expect("a running broker");
    let mut expected: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    for message in &stored {
        let queue_id = u32::try_from(message.queue_id).expect("a valid queue");
        expected.entry(queue_id).or_default().push(message.msg_id.clone());
    }
    assert!(expected.len() > 1, "the keys are in one queue: {expected:?}");

    let consumer = from_start(&client(cluster), "in-order", "in-order").ordered().build();
    let consumer = consumer.expect("the settings are valid");
    let first = next(&consumer).await;
    let failing = first.queue().id();
    let others = stored.len() - expected[&failing].len();
    let mut received: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    // The first message is not settled yet. All other queues go on.
    for _ in 0..others {
        let delivery = receive_and_ack(&consumer).await;
        assert_ne!(delivery.queue().id(), failing, "{delivery:?} came before {first:?} was settled");
        received.entry(delivery.queue().id()).or_default().push(delivery.message_id().to_owned());
    }
    let mut last = first;
    for attempt in 2..=3 {
        let id = last.message_id().to_owned();
        last.retry_after(Duration::from_secs(1)).await.unwrap_or_else(|error| panic!("{error}"));
        last = next(&consumer).await;
        assert_eq!((last.message_id(), last.attempt()), (&*id, attempt), "{last:?}");
    }
    last.ack().await.unwrap_or_else(|error| panic!("{error}"));
    received.entry(failing).or_default().push(last.message_id().to_owned());
    for _ in 1..expected[&failing].len() {
        let delivery = receive_and_ack(&consumer).await;
        assert_eq!(delivery.attempt(), 1, "{delivery:?}");
        received.entry(failing).or_default().push(delivery.message_id().to_owned());
    }
    assert_eq!(received, expected);
}

async fn receive_and_ack(consumer: &Consumer) -> Delivery {
    let delivery = next(consumer).await;
    delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
    delivery
}

/// The number of sharding keys, and of messages for each.
const KEYS: &str = "10";
const NUMBER: &str = "30";
