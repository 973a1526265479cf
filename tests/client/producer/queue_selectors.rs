//! The queue of a sharding key. The Apache suite compares the selectors with the clients that they follow.

use rocketmq_client::{
    AutoBatch, Client, EmbeddedBroker, Message, MessageQueue, Producer, QueuePosition, QueueSelector,
    SendOptions,
};
use rocketmq_transport::{Certainty, test_support::steady_clock};
use serde_json::{from_value, json};
use tokio::time::timeout;

use crate::support::{
    network::{Network, ONE_BROKER, SEND, STORED, message},
    values::MINUTE,
};

/// Broker b with 4 queues is listed before broker a with 3.
const UNSORTED: &str = r#"{"brokerDatas":[
    {"brokerName":"a","brokerAddrs":{"0":"a:1"}},{"brokerName":"b","brokerAddrs":{"0":"b:1"}}],
    "queueDatas":[{"brokerName":"b","perm":6,"writeQueueNums":4},{"brokerName":"a","perm":6,"writeQueueNums":3}]}"#;
const HUGE: &str = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"a:1"}}],
    "queueDatas":[{"brokerName":"a","perm":6,"writeQueueNums":2147483647}]}"#;

fn keyed(key: &str) -> Message {
    message().with_sharding_key(key).expect("a valid key")
}

#[tokio::test(start_paused = true)]
async fn each_selector_has_its_hash_and_its_order_of_brokers() {
    let network = Network::default();
    network.name_server(UNSORTED);
    let _brokers = ["a:1", "b:1"].map(|address| network.always(address, STORED));
    let of_java = [("a", 0), ("a", 1), ("a", 2), ("b", 0), ("b", 1), ("b", 2), ("b", 3)];
    let of_go = [("b", 0), ("b", 1), ("b", 2), ("b", 3), ("a", 0), ("a", 1), ("a", 2)];
    for (selector, key, (broker, id)) in [
        ("java-string", "abc", of_java[96_354 % 7]),
        ("java-integer", "-5", of_java[5]),
        ("java-integer", "-2147483648", of_java[(1 << 31) % 7]),
        ("java-long", "-5", of_java[4]),
        ("java-long", "4294967298", of_java[3]),
        // The test vectors of FNV-1a.
        ("go", "a", of_go[0xe40c_292c % 7]),
        ("go", "foobar", of_go[0xbf9c_f968 % 7]),
        ("go-sorted", "a", of_java[0xe40c_292c % 7]),
        ("go-sorted", "foobar", of_java[0xbf9c_f968 % 7]),
        ("jump-hash", "user-7", of_java[3]),
        ("jump-hash", "conversation-1234", of_java[4]),
    ] {
        let config = from_value(json!({"queue_selector": selector})).unwrap();
        let receipt = network.producer().config(&config).build().unwrap().send(keyed(key)).await.unwrap();
        assert_eq!(
            *receipt.attempts()[0].queue(),
            MessageQueue::new("orders", broker, id),
            "{selector} {key}"
        );
    }
}

#[tokio::test]
async fn a_lite_topic_selects_the_queue_in_each_kind_of_send_and_before_a_key() {
    steady_clock();
    let broker = EmbeddedBroker::builder().brokers(2).topic("orders", 32).start().await.unwrap();
    let producer = Producer::builder("shop").namesrv(broker.namesrv().as_str());
    let producer = producer.auto_batch(AutoBatch::default()).build().unwrap();
    for message in [message(), keyed("apples")] {
        let message = message.with_property("__LITE_TOPIC", "user-42").unwrap();
        producer.send_oneway(message.clone()).await.unwrap();
        producer.send(message.clone()).await.unwrap();
        producer.submit(message).await.unwrap().await.unwrap();
    }
    let stored = broker.wait_for_stored("orders", 6, MINUTE).await.unwrap();
    assert!(stored.iter().all(|it| it.queue == MessageQueue::new("orders", "broker-1", 29)), "{stored:?}");
}

#[tokio::test]
async fn a_function_selects_the_queue_in_each_kind_of_send() {
    steady_clock();
    let broker = EmbeddedBroker::builder().brokers(2).topic("orders", 4).start().await.unwrap();
    let producer =
        Producer::builder("shop").namesrv(broker.namesrv().as_str()).select_queue(|key, queues| {
            assert!(queues.len() == 8 && queues.is_sorted());
            key.len()
        });
    let producer = producer.build().unwrap();
    producer.send_oneway(keyed("apples")).await.unwrap();
    producer.send(keyed("apples")).await.unwrap();
    producer.submit(keyed("apples")).await.unwrap().await.unwrap();
    producer.send_batch(&[keyed("apples"), keyed("apples")], SendOptions::default()).await.unwrap();
    let transaction = producer.begin_transaction(keyed("apples"), SendOptions::default()).await.unwrap();
    transaction.commit().await.unwrap();
    let stored = broker.wait_for_stored("orders", 6, MINUTE).await.unwrap();
    assert!(stored.iter().all(|it| it.queue == MessageQueue::new("orders", "broker-1", 2)), "{stored:?}");
}

#[tokio::test(start_paused = true)]
async fn a_key_without_a_queue_fails_only_its_own_message() {
    let network = Network::default();
    let broker = network.always("a:1", STORED);
    let builder = || network.producer();
    for (route, builder, reason) in [
        (ONE_BROKER, builder().queue_selector(QueueSelector::JavaInteger), "not a 32-bit integer"),
        (ONE_BROKER, builder().queue_selector(QueueSelector::JavaLong), "not a 64-bit integer"),
        (ONE_BROKER, builder().select_queue(|_, queues| queues.len()), "index 2 for 2 queues"),
        (ONE_BROKER, builder().select_queue(|key, _| panic!("{key}")), "the selector panicked"),
        (HUGE, builder().select_queue(|_, _| 0), "more than 65535 queues"),
    ] {
        network.name_server(route);
        let producer = builder.build().unwrap();
        let before = broker.count(SEND);
        let submitted = producer.submit(keyed("secret")).await.unwrap_err();
        assert_eq!(submitted.message(), Some(&keyed("secret")));
        for error in [submitted, producer.send(keyed("secret")).await.unwrap_err()] {
            assert!(error.to_string().contains(reason) && !error.to_string().contains("secret"), "{error}");
            assert_eq!((error.code_id(), error.certainty()), ("RMQ-C01", Certainty::Refused));
        }
        assert!(producer.paused_keys().is_empty() && broker.count(SEND) == before);

        // Neither of these needs the selector.
        producer.submit(message()).await.unwrap().await.unwrap();
        let mut options = SendOptions::default();
        options.queue = Some(MessageQueue::new("orders", "a", 1));
        producer.send_with(keyed("secret"), options).await.unwrap();
    }
}

#[tokio::test]
async fn a_key_of_go_and_the_same_key_of_ours_are_consumed_in_their_order() {
    steady_clock();
    let broker = EmbeddedBroker::builder().topic("orders", 1).start().await.unwrap();
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().unwrap();
    let producer = client.producer("shop").build().unwrap();
    let of_go = |key| message().with_property("SHARDING_KEY", key).unwrap();
    for message in [of_go("a"), keyed("a"), of_go("b")] {
        producer.send(message).await.unwrap();
    }
    let member = client.group_consumer("billing").subscribe("orders", "*".into()).ordered_by_key();
    let member = member.start(QueuePosition::Earliest).build().unwrap();
    let next = async || timeout(MINUTE, member.receive()).await.unwrap().unwrap();
    let first = next().await;
    let other = next().await;
    assert_eq!([first.sharding_key(), other.sharding_key()], [Some("a"), Some("b")]);
    first.ack();
    assert_eq!(next().await.queue_offset(), 1);
}
