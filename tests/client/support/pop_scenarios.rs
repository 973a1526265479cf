//! Scenarios that run against both the embedded broker and the real broker. Both test suites include this
//! file.

use std::{
    collections::BTreeSet,
    num::NonZeroUsize,
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{
    Client, CorruptMessageKind, Delivery, PopConsumer, PopConsumerBuilder, ReceivedMessage, StartPosition,
};
use rocketmq_transport::{Code, Fields, Header, Peer, Request, RequestDeadline, Transport, TransportConfig};
use tokio::time::{sleep, timeout};

/// A topic at one broker, with a group of the same name.
pub(crate) struct Topic<'a> {
    pub(crate) name: &'a str,
    namesrv: String,
    broker: Peer,
    create: CreateTopic<'a>,
    transport: Transport,
}

/// Creates a topic, or changes its number of queues.
type CreateTopic<'a> = Box<dyn Fn(&str, u32) + 'a>;

impl<'a> Topic<'a> {
    /// Creates the topic with one queue.
    pub(crate) fn new(name: &'a str, namesrv: String, broker: Peer, create: CreateTopic<'a>) -> Self {
        create(name, 1);
        create(&format!("%DLQ%{name}"), 1);
        let transport = Transport::new(TransportConfig::default()).expect("valid settings");
        Self { name, namesrv, broker, create, transport }
    }

    pub(crate) fn resize(&self, queues: u32) {
        (self.create)(self.name, queues);
    }

    pub(crate) fn client(&self) -> Client {
        Client::builder().namesrv(&self.namesrv).build().expect("valid settings")
    }

    pub(crate) fn consumer(&self, client: &Client) -> PopConsumerBuilder {
        client.pop_consumer(self.name, self.name).start(StartPosition::Earliest).ack_timeout(PATIENCE)
    }

    /// Sends messages that have the numbers as their bodies.
    pub(crate) async fn send(&self, queue: i64, numbers: impl IntoIterator<Item = u8>) {
        for number in numbers {
            self.store(RawSend { queue, ..self.raw() }, vec![number]).await;
        }
    }

    /// Sends `body` as it is, with a `sys_flag` that names a compression.
    pub(crate) async fn send_compressed(&self, sys_flag: i64, body: Vec<u8>) {
        self.store(RawSend { sys_flag, ..self.raw() }, body).await;
    }

    const fn raw(&self) -> RawSend<'a> {
        RawSend { topic: self.name, queue: 0, sys_flag: 0, is_batch: false }
    }

    async fn store(&self, header: RawSend<'_>, body: Vec<u8>) {
        let request = Request { code: Code(310), header: &header, body: body.into() };
        loop {
            let call = self.transport.call(&self.broker, request.clone(), RequestDeadline::after(PATIENCE));
            let response = call.await.expect("a running broker").response;
            if response.code() != BUSY {
                return assert_eq!(response.code(), Code::SUCCESS, "{response:?}");
            }
        }
    }

    /// Waits until the group has `count` dead letters.
    pub(crate) async fn assert_dead_letters(&self, count: i64) {
        let offsets = self.client().offsets().timeout(PATIENCE);
        let queues = offsets.queues(&format!("%DLQ%{}", self.name)).await.expect("a route");
        let stored = async || offsets.latest(queues.clone()).await.into_complete().expect("an offset")[0].1;
        let reached = async {
            while stored().await < count {
                sleep(SECOND / 20).await;
            }
        };
        timeout(PATIENCE, reached).await.expect("dead letters in time");
        assert_eq!(stored().await, count);
    }
}

/// The header of a send that no producer checks.
struct RawSend<'a> {
    topic: &'a str,
    queue: i64,
    sys_flag: i64,
    is_batch: bool,
}

impl Header for RawSend<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        for (name, value) in [("a", "raw"), ("b", self.topic), ("c", "TBW102"), ("i", "WAIT\u{1}true\u{2}")] {
            fields.str(name, value);
        }
        for (name, value) in [("d", 1), ("e", self.queue), ("f", self.sys_flag), ("g", 1), ("h", 0)] {
            fields.int(name, value);
        }
        fields.bool("m", self.is_batch);
    }
}

pub(crate) fn build(builder: PopConsumerBuilder) -> PopConsumer {
    builder.build().expect("valid settings")
}

pub(crate) async fn next(consumer: &PopConsumer) -> Delivery {
    timeout(PATIENCE, consumer.receive()).await.expect("a message in time").expect("a message")
}

/// Receives and acks until each of `numbers` has arrived. Returns all that has arrived.
pub(crate) async fn ack_all(
    consumer: &PopConsumer,
    numbers: impl IntoIterator<Item = u8>,
) -> Vec<ReceivedMessage> {
    let (mut missing, mut received) = (BTreeSet::from_iter(numbers), Vec::new());
    while !missing.is_empty() {
        let delivery = timeout(PATIENCE, consumer.receive()).await;
        let delivery = delivery.unwrap_or_else(|_| panic!("{missing:?} are missing")).expect("a message");
        delivery.ack().await.expect("a running broker");
        missing.remove(&delivery.body()[0]);
        received.push(delivery.message().clone());
    }
    received
}

pub(crate) async fn shutdown_with_a_buffer(topic: Topic<'_>) {
    topic.send(0, 0..40).await;
    let client = topic.client();
    let first = build(topic.consumer(&client).max_attempts(1));
    ack_all(&first, [0]).await;
    let report = first.shutdown(PATIENCE).await;
    assert!(report.returned > 0 && report.unreturned == 0, "{report:?}");
    let received = ack_all(&build(topic.consumer(&client).max_attempts(1)), 1..40).await;
    assert!(received.iter().all(|message| message.attempt() == 1), "{received:?}");
    topic.assert_dead_letters(0).await;
}

/// Brokers count every ordered delivery as an attempt. Versions before 5.5 do so for all deliveries.
pub(crate) async fn ordered_shutdown_with_a_buffer(topic: Topic<'_>) {
    topic.send(0, 0..3).await;
    let client = topic.client();
    let consumer = || build(topic.consumer(&client).ordered().max_attempts(1));
    let first = consumer();
    ack_all(&first, [0]).await;
    // Lets the consumer request the next message.
    sleep(SECOND / 2).await;
    first.shutdown(PATIENCE).await;
    ack_all(&consumer(), 1..3).await;
    topic.assert_dead_letters(0).await;
}

/// For the broker, a consumer that never touches its buffer again has crashed.
pub(crate) async fn crash_with_a_buffer(topic: Topic<'_>) {
    topic.send(0, 0..3).await;
    let client = topic.client();
    let invisible = 5 * SECOND;
    let crashed = build(topic.consumer(&client).max_attempts(1).max_buffered(3).invisible_time(invisible));
    ack_all(&crashed, [0]).await;
    let received = ack_all(&build(topic.consumer(&client).max_attempts(1)), 1..3).await;
    assert!(received.iter().all(|message| message.attempt() > 1), "{received:?}");
    topic.assert_dead_letters(0).await;
    // The consumer counts the invisible time from the response, so that it ends later than at the broker.
    sleep(invisible.saturating_sub(crashed.status().brokers[0].since_response.expect("a response"))).await;
    let report = crashed.shutdown(PATIENCE).await;
    assert_eq!((report.returned, report.unreturned), (0, 0), "the broker has taken them back before");
}

pub(crate) async fn failing_handler(topic: Topic<'_>) {
    topic.send(0, 0..3).await;
    let consumer = build(topic.consumer(&topic.client()).max_attempts(1));
    let run = consumer.run(NonZeroUsize::MIN, async |message: ReceivedMessage| match message.body()[0] {
        0 => Ok(()),
        1 => Err("a bad apple"),
        _ => panic!("a worm"),
    });
    let (run, report) = tokio::join!(run, async {
        topic.assert_dead_letters(2).await;
        consumer.shutdown(PATIENCE).await
    });
    assert_eq!(run.expect("it was closed"), report.processed);
    assert_eq!((report.processed.acked, report.processed.failed, report.dead_letters), (1, 2, 2));
}

pub(crate) async fn plain_body_flagged_as_compressed(
    topic: Topic<'_>,
    order: fn(PopConsumerBuilder) -> PopConsumerBuilder,
) {
    topic.send_compressed(1, b"plain".into()).await;
    topic.send(0, [1]).await;
    let reported = Arc::new(Mutex::new(Vec::new()));
    let consumer = build(order(topic.consumer(&topic.client())).max_attempts(2).on_unreadable({
        let reported = Arc::clone(&reported);
        move |error| reported.lock().expect("no panic").push(error.kind())
    }));
    assert_eq!(ack_all(&consumer, [1]).await.len(), 1);
    tokio::select! {
        received = consumer.receive() => panic!("{received:?}"),
        () = topic.assert_dead_letters(1) => {}
    }
    assert_eq!(*reported.lock().expect("no panic"), [CorruptMessageKind::Compression; 2]);
    let report = consumer.shutdown(PATIENCE).await;
    assert_eq!((report.unreadable, report.dead_letters), (2, 1));
}

pub(crate) async fn latin1_property(topic: Topic<'_>) {
    let entry = [&[0, 0, 0, 33][..], &[0; 12], &[0, 0, 0, 1, 7, 0, 10], b"city\x01K\xF6ln\x02"].concat();
    topic.store(RawSend { is_batch: true, ..topic.raw() }, entry).await;
    let delivery = next(&build(topic.consumer(&topic.client()))).await;
    assert_eq!(delivery.property("city"), Some("K\u{FFFD}ln"));
}

/// The request that the broker holds for the first consumer must not swallow messages.
pub(crate) async fn end_of_a_process_during_a_long_poll(topic: Topic<'_>) {
    topic.send(0, 0..3).await;
    let client = topic.client();
    let first = build(topic.consumer(&client).poll_time(30 * SECOND).invisible_time(10 * PATIENCE));
    ack_all(&first, [0]).await;
    let end = async {
        first.shutdown(PATIENCE).await;
        client.shutdown(PATIENCE).await
    };
    timeout(15 * SECOND, end).await.expect("an end before that of the long poll");
    topic.send(0, 3..6).await;
    ack_all(&build(topic.consumer(&topic.client())), 1..6).await;
}

pub(crate) async fn growing_topic(topic: Topic<'_>, order: fn(PopConsumerBuilder) -> PopConsumerBuilder) {
    topic.send(0, [0]).await;
    let client = topic.client();
    ack_all(&build(order(topic.consumer(&client))), [0]).await;
    client.shutdown(PATIENCE).await;
    topic.resize(2);
    topic.send(0, 1..11).await;
    topic.send(1, 11..21).await;
    ack_all(&build(order(topic.consumer(&topic.client())).start(StartPosition::Latest)), 1..21).await;
}

const BUSY: Code = Code(2);
const SECOND: Duration = Duration::from_secs(1);
/// Longer than any delivery takes on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(50);
