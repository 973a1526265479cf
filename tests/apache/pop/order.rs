//! Ordered messages, with the real broker.

use std::{collections::BTreeMap, num::NonZeroUsize, time::Duration};

use rocketmq_client::{Delivery, Message, PopConsumer, ReceivedMessage};
use rocketmq_tests::apache::run_java;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use crate::{
    pop::basics::{PATIENCE, from_start, next, send},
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

#[tokio::test(flavor = "multi_thread")]
async fn messages_behind_a_bad_one_keep_their_attempts_among_several_consumers() {
    let (cluster, topic) = (cluster_for_consumers(), "in-order-attempts");
    cluster.create_topic(topic, 8).unwrap();
    let (calls, mut seen) = mpsc::unbounded_channel();
    let consumers = [(); 3].map(|()| {
        let builder = from_start(&client(cluster), topic, topic).ordered().max_attempts(3);
        let (consumer, calls) =
            (builder.retry_delays([Duration::from_millis(300)]).build().unwrap(), calls.clone());
        drop(consumer.spawn(NonZeroUsize::new(8).unwrap(), move |message: ReceivedMessage| {
            let (is_behind, attempt) = (message.body() == "behind", message.attempt());
            if is_behind {
                calls.send(attempt).unwrap();
            }
            async move {
                if message.body() == "bad" || (is_behind && attempt == 1) { Err("no stock") } else { Ok(()) }
            }
        }));
        consumer
    });
    let sender = client(cluster);
    // All consumers learn that the handler is quick, and then ask for many messages.
    for (body, each) in [("good", 1); 20].into_iter().chain([("bad", 1), ("behind", 10)]) {
        send(&sender, vec![Message::new(topic, body); 8 * each]).await;
    }
    let mut attempts = BTreeMap::<u32, usize>::new();
    while attempts.range(2..).map(|(_, calls)| calls).sum::<usize>() < 80 {
        *attempts.entry(timeout(PATIENCE, seen.recv()).await.unwrap().unwrap()).or_default() += 1;
    }
    consumers.iter().for_each(PopConsumer::close);
    assert_eq!(attempts, [(1, 80), (2, 80)].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_a_response_stay_invisible_while_they_wait_for_a_slow_receiver() {
    let (cluster, topic, invisible_time) =
        (cluster_for_consumers(), "in-order-slow", Duration::from_secs(12));
    cluster.create_topic(topic, 1).unwrap();
    send(&client(cluster), vec![Message::new(topic, "order"); 22]).await;
    let consumer = from_start(&client(cluster), topic, topic).ordered().invisible_time(invisible_time);
    let consumer = consumer.build().unwrap();
    for offset in 0..22 {
        let delivery = next(&consumer).await;
        assert_eq!((delivery.queue_offset(), delivery.attempt()), (offset, 1));
        assert!(delivery.invisible_for() > Some(invisible_time / 2), "{delivery:?}");
        if offset >= 14 {
            sleep(invisible_time / 6).await;
        }
        delivery.ack().await.unwrap();
    }
}

async fn receive_and_ack(consumer: &PopConsumer) -> Delivery {
    let delivery = next(consumer).await;
    delivery.ack().await.unwrap_or_else(|error| panic!("{error}"));
    delivery
}

/// The number of sharding keys, and of messages for each.
const KEYS: &str = "10";
const NUMBER: &str = "30";
