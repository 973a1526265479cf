//! A key has the same queue as with Java's and Go's producers. There are two brokers, which these clients put
//! in different orders.

use rocketmq_client::{Message, MessageQueue, Producer};
use rocketmq_tests::apache::{Dumped, run_java};

use crate::support::setup::{pair, producer, started};

/// Sends and submits `key`, which has selected the queue of `theirs` in another client.
async fn assert_same_queue(producer: &Producer, key: &str, theirs: &Dumped) {
    let queue = MessageQueue::new(&*theirs.topic, &*theirs.broker, theirs.queue_id.cast_unsigned());
    let message = Message::new(&*theirs.topic, "apples").with_sharding_key(key).expect("a valid key");
    let submitted = producer.submit(message.clone()).await.expect("a route");
    for receipt in [submitted.await, producer.send(message).await] {
        assert_eq!(*receipt.expect("a running broker").queue(), queue, "{theirs:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_and_a_function_select_the_queues_that_java_selects() {
    let cluster = pair().lock().await;
    cluster.create_topic("java-selected", 5).unwrap();
    let small = [0, 7, 1_234_563, -1, -18, i32::MAX, i32::MIN].map(i64::from);
    let large = [1 << 31, 1 << 32, 1_893_456_789_012_345_678, -9_876_543_210, i64::MAX, i64::MIN];
    let mut arguments = vec![cluster.namesrv().to_string(), "java-selected".to_owned()];
    arguments.extend(small.iter().chain(&large).map(i64::to_string));
    run_java("5.5.0", "SelectQueues", &Vec::from_iter(arguments.iter().map(String::as_str)))
        .unwrap_or_else(|error| panic!("{error}"));
    let stored = cluster.dump("java-selected").unwrap();
    assert_eq!(stored.len(), 4 * small.len() + 3 * large.len());
    for name in ["java-string", "java-integer", "java-long", "remainder"] {
        let builder = match name {
            "remainder" => producer(cluster.namesrv()).select_queue(|key, queues| {
                key.parse::<i64>().unwrap().rem_euclid(queues.len().try_into().unwrap()).try_into().unwrap()
            }),
            _ => producer(cluster.namesrv()).queue_selector(name.parse().unwrap()),
        };
        let producer = started(builder).await;
        for theirs in stored.iter().filter(|it| it.properties["selector"] == name) {
            assert_same_queue(&producer, &theirs.properties["key"], theirs).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lite_topic_is_sent_to_the_broker_that_owns_it() {
    const GET_LITE_TOPIC_INFO: i32 = 200_076;
    let cluster = pair().lock().await;
    cluster.create_typed_topic("lite-parent", 5, "LITE").unwrap();
    let producer = started(producer(cluster.namesrv())).await;
    for name in (0..40).map(|number| format!("user-{number}-größe")) {
        let message = Message::new("lite-parent", "hello").with_property("__LITE_TOPIC", &name).unwrap();
        // These brokers lack `enableLmq`, so the error shows the choice.
        let error = producer.send(message).await.unwrap_err();
        let [attempt] = error.attempts() else { panic!("{error}") };
        let chosen = usize::from(attempt.broker() == "broker-b");
        for broker in [0, 1] {
            let fields = [("parentTopic", "lite-parent"), ("liteTopic", &name)];
            let info = cluster.request(broker, GET_LITE_TOPIC_INFO, &fields, "").unwrap();
            assert!(info.contains(&format!(r#""shardingToBroker":{}"#, broker == chosen)), "{name}: {info}");
        }
    }
}

#[cfg(feature = "slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_key_selects_the_queue_that_go_selects() {
    use std::path::Path;

    use rocketmq_client::QueueSelector;
    use rocketmq_tests::apache::{go_program_of_module, wait_for};

    use crate::support::setup::BUDGET;

    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (topic, module, selector) in [
        ("go-selected", "bench/go", QueueSelector::Go),
        ("go-sorted", "fixtures/go/sorted", QueueSelector::GoSorted),
    ] {
        let program = go_program_of_module(&tests.join("fixtures/go/select_queues.go"), &tests.join(module));
        let program = program.unwrap_or_else(|error| panic!("{error}"));
        let cluster = pair().lock().await;
        cluster.create_topic(topic, 5).unwrap();
        let keys = Vec::from_iter((0..40).map(|number| format!("order-{number}")));
        let mut arguments = vec![topic, "größe", "订单"];
        arguments.extend(keys.iter().map(String::as_str));
        let go = cluster.start_client(topic, &program, &arguments).unwrap();
        let has_sent = || if go.lines().contains("sent") { Ok(()) } else { Err(go.log()) };
        wait_for("the messages of Go", 3 * BUDGET, has_sent).unwrap();
        let stored = cluster.dump(topic).unwrap();
        assert_eq!(stored.len(), arguments.len() - 1);
        let producer = started(producer(cluster.namesrv()).queue_selector(selector)).await;
        for theirs in &stored {
            assert_same_queue(&producer, &theirs.properties["SHARDING_KEY"], theirs).await;
        }
    }
}
