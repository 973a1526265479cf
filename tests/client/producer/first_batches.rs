//! A new producer cannot batch messages without keys until a broker has stored one (`keyless_messages.rs`).
//! That must not fail them at brokers that are slow, busy or frozen.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::join_all;
use rocketmq_client::{AutoBatch, Message, Producer, ProducerBuilder, transport::Limit};
use rocketmq_transport::TransportConfig;
use tokio::time::Instant;

use crate::{
    producer::{durability_probes::send_list, keyless_messages::UNORDERED, ordered_sends::requests},
    support::{
        link::Link,
        network::{MS, Network, ONE_QUEUE, Reply, SEND, STORED, THREE_BROKERS, TWO_BROKERS, answer, lock},
        values::SECOND,
    },
};

/// A route with eight queues at each of the brokers a (`a:1`) and b (`b:1`).
const SIXTEEN_QUEUES: &str = r#"{"brokerDatas":[
    {"brokerName":"a","brokerAddrs":{0:"a:1"}},
    {"brokerName":"b","brokerAddrs":{0:"b:1"}}],
    "queueDatas":[
    {"brokerName":"a","perm":6,"readQueueNums":8,"writeQueueNums":8},
    {"brokerName":"b","perm":6,"readQueueNums":8,"writeQueueNums":8}]}"#;

fn messages(count: usize) -> Vec<Message> {
    (0..count).map(|number| Message::new("orders", number.to_string())).collect()
}

fn with_sharding_keys(messages: Vec<Message>, keys: usize) -> Vec<Message> {
    let with_key = |(number, message): (usize, Message)| {
        message.with_sharding_key((number % keys).to_string()).expect("a valid key")
    };
    messages.into_iter().enumerate().map(with_key).collect()
}

fn builder(network: &Network) -> ProducerBuilder {
    network.producer().auto_batch(AutoBatch::default())
}

/// Two brokers that respond to every request after `delay`.
fn slow_cluster(delay: Duration) -> Network {
    let network = Network::default();
    network.name_server(SIXTEEN_QUEUES);
    for address in ["a:1", "b:1"] {
        network.peer(address, move |request, _| match request.code().0 {
            SEND => Reply::Stored(delay, 0),
            _ => Reply::Body(delay, "{}"),
        });
    }
    network
}

async fn count_failures(producer: &Producer, way: &str, messages: &[Message]) -> usize {
    send_list(producer, way, messages).await.iter().filter(|outcome| outcome.is_err()).count()
}

#[tokio::test(start_paused = true)]
async fn slow_brokers_fail_no_first_message_without_an_order() {
    for (way, millis) in UNORDERED.into_iter().flat_map(|way| [(way, 1_700), (way, 2_800)]) {
        let producer = builder(&slow_cluster(millis * MS)).build().unwrap();
        assert_eq!(count_failures(&producer, way, &messages(200)).await, 0, "{way} at {millis} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_brokers_fail_no_first_message_with_a_sharding_key() {
    for (millis, count, keys) in [(1_100, 2_000, 100), (1_400, 600, 1), (1_700, 100, 1)] {
        let producer = builder(&slow_cluster(millis * MS)).build().unwrap();
        let messages = with_sharding_keys(messages(count), keys);
        assert_eq!(count_failures(&producer, "submit", &messages).await, 0, "{keys} keys at {millis} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_whose_messages_have_keys_only_in_part_fails_none_either() {
    for first_keyless in [0, 1, 300] {
        let producer = builder(&slow_cluster(1_400 * MS)).build().unwrap();
        let mut messages = with_sharding_keys(messages(600), 1);
        for (number, message) in messages.iter_mut().enumerate() {
            if number < first_keyless || number % 50 != first_keyless % 50 {
                *message = message.clone().with_keys(["key"]);
            }
        }
        assert_eq!(count_failures(&producer, "submit", &messages).await, 0, "from {first_keyless}");
    }
}

#[tokio::test(start_paused = true)]
async fn submit_does_not_wait_with_messages_that_have_keys_or_once_the_broker_has_stored_one_without() {
    for has_sharding_key in [false, true] {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        network.always("a:1", Reply::Stored(SECOND, 0));
        let producer = builder(&network).build().unwrap();
        let keyless = if has_sharding_key { with_sharding_keys(messages(200), 5) } else { messages(200) };
        let keyed = Vec::from_iter(keyless.iter().map(|message| message.clone().with_keys(["key"])));
        for messages in [&keyed[..], &keyless[..1], &keyless[..]] {
            let began = Instant::now();
            for message in messages {
                drop(producer.submit(message.clone()).await.unwrap());
            }
            assert!(began.elapsed() < 100 * MS, "{:?}", began.elapsed());
            producer.flush().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_never_stores_holds_up_a_loop_with_sharding_keys_for_only_one_timeout() {
    for (fault, reply) in [("frozen", STORED), ("busy", answer(2, "busy"))] {
        let network = Network::default();
        network.name_server(SIXTEEN_QUEUES);
        let faulty = network.always("a:1", reply);
        if fault == "frozen" {
            faulty.freeze();
        }
        let healthy = network.always("b:1", Reply::Stored(MS, 0));
        let (producer, began) = (builder(&network).build().unwrap(), Instant::now());
        let mut pending = Vec::new();
        for message in with_sharding_keys(messages(400), 400) {
            pending.extend(producer.submit(message).await);
        }
        // A frozen broker also gets a second to respond to its first probe.
        assert!(began.elapsed() < 4_100 * MS, "{fault}: {:?}", began.elapsed());
        let stored = join_all(pending).await.iter().filter(|outcome| outcome.is_ok()).count();
        let received = requests(&healthy).iter().flat_map(|request| request.split(' ')).count();
        assert!(stored == received && stored > 150, "{fault}: {stored} of {received}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_is_frozen_from_the_start_fails_no_message_without_an_order() {
    // Each new producer begins at a random broker.
    for way in [UNORDERED; 3].concat() {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        network.always("a:1", STORED).freeze();
        let healthy = network.always("b:1", Reply::Stored(MS, 0));
        let producer = builder(&network).build().unwrap();
        assert_eq!(count_failures(&producer, way, &messages(20)).await, 0, "{way}");
        let first_requests = healthy.count(SEND);
        for _ in 0..10 {
            assert_eq!(count_failures(&producer, way, &messages(20)).await, 0, "{way}");
        }
        assert!(healthy.count(SEND) - first_requests <= 20, "{way}: {:?}", requests(&healthy));
    }
}

#[tokio::test(start_paused = true)]
async fn every_broker_soon_gets_whole_batches() {
    for way in UNORDERED {
        let network = Network::default();
        network.name_server(THREE_BROKERS);
        let brokers = ["a:1", "b:1", "c:1"].map(|address| network.always(address, STORED));
        let producer = builder(&network).build().unwrap();
        for _ in 0..9 {
            assert_eq!(count_failures(&producer, way, &messages(2)).await, 0, "{way}");
        }
        for broker in &brokers {
            assert_eq!(requests(broker).last().unwrap(), "0 1", "{way}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_burst_needs_no_more_turns_than_max_in_flight_has_time_for() {
    let cases =
        [("auto_batch", 1, 1_700), ("auto_batch", 8, 1_700), ("submit", 1, 1_400), ("submit", 8, 1_700)];
    // Each new producer begins at a random queue.
    for (way, requests, millis) in [cases; 6].concat() {
        let limit = Limit { requests, bytes: 1 << 30 };
        let producer = builder(&slow_cluster(millis * MS)).max_in_flight(limit).build().unwrap();
        assert_eq!(count_failures(&producer, way, &messages(200)).await, 0, "{way} with {requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_burst_of_several_batches_is_stored_at_slow_brokers_and_beside_a_frozen_one() {
    let producer = builder(&slow_cluster(1_700 * MS)).build().unwrap();
    assert_eq!(count_failures(&producer, "auto_batch", &messages(500)).await, 0);

    let network = Network::default();
    network.name_server(TWO_BROKERS);
    network.always("a:1", STORED).freeze();
    network.always("b:1", Reply::Stored(600 * MS, 0));
    let producer = builder(&network).build().unwrap();
    assert_eq!(count_failures(&producer, "auto_batch", &messages(500)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_first_burst_is_not_refused_by_a_low_limit_on_requests() {
    let mut config = TransportConfig::default();
    config.peer_limit.requests = 64;
    let producer = builder(&slow_cluster(300 * MS)).transport(config).build().unwrap();
    assert_eq!(count_failures(&producer, "auto_batch", &messages(256)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_large_first_burst_that_is_refused_does_not_overflow_the_stack() {
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    network.always("a:1", answer(13, "illegal"));
    let producer = builder(&network).max_in_flight(Limit { requests: 1, bytes: 1 << 30 }).build().unwrap();
    assert_eq!(count_failures(&producer, "auto_batch", &messages(1_000)).await, 1_000);
}

#[tokio::test(start_paused = true)]
async fn a_first_burst_of_small_submitted_messages_does_not_overload_the_slowest_link() {
    for timeout in [SECOND, 3 * SECOND, 30 * SECOND] {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let broker = network.always("a:1", STORED);
        let link = Link::new(network.clone(), 10 * MS);
        link.set_bandwidth(100_000);
        let producer = builder(&network).connector(Arc::new(link)).timeout(timeout).build().unwrap();
        assert_eq!(count_failures(&producer, "submit", &messages(2_000)).await, 0, "{timeout:?}");
        assert!(broker.count(SEND) < 250, "{} requests at {timeout:?}", broker.count(SEND));
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_burst_of_sends_does_not_overload_a_weak_broker() {
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    // It serves 250 requests a second, one after the other.
    let free_at = Mutex::new(Instant::now());
    let broker = network.peer("a:1", move |_, _| {
        let mut free_at = lock(&free_at);
        *free_at = Instant::now().max(*free_at) + 4 * MS;
        Reply::Stored(*free_at - Instant::now(), 0)
    });
    let producer = builder(&network).build().unwrap();
    assert_eq!(count_failures(&producer, "auto_batch", &messages(5_000)).await, 0);
    assert!(broker.count(SEND) < 300, "{} requests", broker.count(SEND));
}

#[tokio::test(start_paused = true)]
async fn a_first_batch_with_a_very_short_timeout_is_sent() {
    for way in UNORDERED {
        let producer = builder(&slow_cluster(MS)).timeout(40 * MS).build().unwrap();
        assert_eq!(count_failures(&producer, way, &messages(5)).await, 0, "{way}");
    }
}
