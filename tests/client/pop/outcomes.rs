//! The outcomes of a POP consumer's messages, with the embedded broker.

use std::{convert::identity, time::Duration};

use allocation_counter::measure;
use rocketmq_client::{
    Compression, CompressionFormat, CorruptMessageKind, EmbeddedBroker, FaultSite, Message,
    PopConsumerBuilder, StartPosition,
};
use rocketmq_transport::test_support::steady_clock;
use tokio::{
    runtime::{Builder, Runtime},
    sync::mpsc,
    time::sleep,
};

use crate::support::pop_scenarios::{self as scenarios, Topic, ack_all, build, next};

async fn broker() -> EmbeddedBroker {
    steady_clock();
    EmbeddedBroker::builder().start().await.expect("a free port")
}

fn topic(broker: &EmbeddedBroker) -> Topic<'_> {
    topic_at(broker, 0)
}

fn topic_at(broker: &EmbeddedBroker, index: usize) -> Topic<'_> {
    let (_, peer) = broker.brokers().nth(index).expect("enough brokers");
    let create = |name: &str, queues| broker.create_topic(name, queues).expect("a valid topic");
    Topic::new("orders", broker.namesrv().to_string(), peer.clone(), Box::new(create))
}

#[tokio::test]
async fn messages_that_a_shutdown_returns_keep_their_attempts() {
    scenarios::shutdown_with_a_buffer(topic(&broker().await)).await;
}

#[tokio::test]
async fn an_ordered_message_that_a_shutdown_returns_is_no_dead_letter() {
    scenarios::ordered_shutdown_with_a_buffer(topic(&broker().await)).await;
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn the_buffer_of_a_crashed_consumer_makes_no_dead_letters() {
    scenarios::crash_with_a_buffer(topic(&broker().await)).await;
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn an_error_and_a_panic_in_the_last_attempt_make_dead_letters() {
    scenarios::failing_handler(topic(&broker().await)).await;
}

#[tokio::test]
async fn an_unreadable_message_becomes_a_dead_letter() {
    scenarios::plain_body_flagged_as_compressed(topic(&broker().await), identity).await;
}

#[tokio::test]
async fn an_unreadable_message_does_not_block_its_ordered_queue() {
    scenarios::plain_body_flagged_as_compressed(topic(&broker().await), PopConsumerBuilder::ordered).await;
}

#[tokio::test]
async fn a_message_with_a_latin1_property_is_delivered() {
    scenarios::latin1_property(topic(&broker().await)).await;
}

#[tokio::test]
async fn a_process_ends_during_a_long_poll_and_hides_no_message() {
    scenarios::end_of_a_process_during_a_long_poll(topic(&broker().await)).await;
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_queue_that_was_added_while_the_group_was_stopped_is_read_from_its_start() {
    scenarios::growing_topic(topic(&broker().await), identity).await;
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn an_added_queue_is_read_from_its_start_in_order() {
    scenarios::growing_topic(topic(&broker().await), PopConsumerBuilder::ordered).await;
}

#[tokio::test]
async fn a_delivery_that_is_dropped_in_its_last_attempt_becomes_a_dead_letter() {
    let broker = broker().await;
    let topic = topic(&broker);
    topic.send(0, [0]).await;
    let consumer = build(topic.consumer(&topic.client()).max_attempts(1));
    next(&consumer).await.extend(Duration::from_millis(1)).await.unwrap();
    tokio::select! {
        received = consumer.receive() => panic!("{received:?}"),
        () = topic.assert_dead_letters(1) => {}
    }
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_broker_that_is_missing_at_the_start_of_a_group_skips_no_later_message() {
    steady_clock();
    let broker = EmbeddedBroker::builder().brokers(2).old_topics().start().await.unwrap();
    let late = topic_at(&broker, 1);
    late.send(0, [100]).await;
    broker.stop(FaultSite::Broker(1)).await.unwrap();
    let client = late.client();
    let consumer = |client: &rocketmq_client::Client, group| {
        build(client.pop_consumer(group, "orders").start(StartPosition::Latest))
    };
    let running = consumer(&client, "running");
    running.start().await.unwrap();
    consumer(&client, "stopped").start().await.unwrap();
    broker.restart(FaultSite::Broker(1)).await.unwrap();
    topic_at(&broker, 1).send(0, 0..10).await;
    ack_all(&consumer(&late.client(), "stopped"), 0..10).await;
    // The client looks the route up again for a queue that it does not know.
    let offsets = client.offsets();
    offsets.latest(late.client().offsets().queues("orders").await.unwrap()).await.into_complete().unwrap();
    assert_eq!(ack_all(&running, 0..10).await.len(), 11, "in doubt, also the message from before the start");
}

async fn send_compressed(topic: &Topic<'_>, count: usize, bytes: usize) {
    let producer = topic.client().producer("shop").compression(Compression::from(CompressionFormat::Lz4));
    let producer = producer.timeout(scenarios::PATIENCE).build().expect("valid settings");
    for _ in 0..count {
        producer.send(Message::new(topic.name, vec![0; bytes])).await.expect("a running broker");
    }
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn the_limit_of_a_body_is_a_setting() {
    let broker = broker().await;
    let topic = topic(&broker);
    send_compressed(&topic, 1, 10_001).await;
    send_compressed(&topic, 1, 10_000).await;
    let (report, mut reported) = mpsc::unbounded_channel();
    let consumer = topic.consumer(&topic.client()).max_body_bytes(10_000).on_unreadable(move |error| {
        report.send(error.clone()).unwrap();
        panic!("the next message is delivered all the same");
    });
    assert_eq!(next(&build(consumer)).await.body().len(), 10_000);
    let error = reported.try_recv().unwrap();
    assert_eq!((error.kind(), error.queue_offset()), (CorruptMessageKind::TooLarge, Some(0)));
    assert!(error.message_id().is_some());
}

#[test]
#[ignore = "long: tests/run has it"]
fn buffered_bodies_stay_compressed() {
    let other_threads = Runtime::new().unwrap();
    let broker = other_threads.block_on(EmbeddedBroker::start()).unwrap();
    let topic = topic(&broker);
    other_threads.block_on(send_compressed(&topic, 32, 1 << 20));
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let memory = measure(|| {
        runtime.block_on(async {
            let consumer = build(topic.consumer(&topic.client()).max_buffered(256));
            for _ in 0..32 {
                assert_eq!(next(&consumer).await.body().len(), 1 << 20);
                // The buffer is filled meanwhile.
                sleep(Duration::from_millis(10)).await;
            }
        });
    });
    assert!(memory.bytes_max < 8 << 20, "{} bytes", memory.bytes_max);
}
