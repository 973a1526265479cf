//! Compressed bodies, with the embedded broker.

use std::{pin::pin, sync::mpsc, thread::available_parallelism, time::Duration};

use futures_util::future::try_join_all;
use rocketmq_client::{
    AutoBatch, Compression, CompressionFormat, Message, Producer, ProducerBuilder, SendErrorKind, SendOptions,
};
use rocketmq_transport::{
    Certainty, RequestDeadline, Stage,
    test_support::{settle, steady_clock},
};
use tokio::{runtime::Builder, sync::oneshot, task::spawn_blocking, time::advance};

use crate::support::{
    embedded::{Cluster, receive},
    network::{Network, ONE_BROKER, STORED},
};

/// A compressible body.
fn text(length: usize) -> String {
    (0..100)
        .cycle()
        .flat_map(|number: u32| number.to_string().into_bytes())
        .map(char::from)
        .take(length)
        .collect()
}

/// An incompressible body.
fn noise(length: usize) -> Vec<u8> {
    let mut body = vec![0; length];
    fastrand::Rng::with_seed(1).fill(&mut body);
    body
}

async fn started(builder: ProducerBuilder) -> Producer {
    let producer = builder.topics(["orders"]).build().expect("valid settings");
    producer.start().await.expect("the topic exists");
    producer
}

#[tokio::test]
async fn long_bodies_are_stored_compressed_in_each_format_and_received_as_they_were_sent() {
    for (format, sys_flag) in
        [(CompressionFormat::Zlib, 0x301), (CompressionFormat::Lz4, 0x101), (CompressionFormat::Zstd, 0x201)]
    {
        let cluster = Cluster::start().await;
        let producer = cluster.client.producer("writers").compression(format);
        let producer = producer.auto_batch(AutoBatch::default()).build().unwrap();
        // The first is compressed by the task of the send, the second by a blocking thread.
        let bodies = [text(4_096), text(100_000)];
        for body in &bodies {
            producer.send(Message::new("orders", body.clone())).await.unwrap();
        }
        let options = SendOptions::default();
        let half = producer.begin_transaction(Message::new("orders", bodies[0].clone()), options).await;
        half.unwrap().commit().await.unwrap();
        producer.send_oneway(Message::new("orders", bodies[1].clone())).await.unwrap();

        let consumer = cluster.consumer("readers");
        for _ in 0..4 {
            let delivery = receive(&consumer).await;
            assert!(bodies.iter().any(|body| delivery.body() == body.as_bytes()), "{delivery:?}");
            delivery.ack().await.unwrap();
        }
        for message in cluster.broker.stored("orders") {
            assert_eq!(message.sys_flag & 0x701, sys_flag, "{message:?}");
            assert!(message.body.len() < 50_000, "{message:?}");
        }
    }
}

#[tokio::test]
async fn short_bodies_batches_and_what_does_not_become_smaller_are_sent_as_they_are() {
    let cluster = Cluster::start().await;
    let producer = cluster.client.producer("writers").compression(Compression::default()).build().unwrap();
    let (short, long) = (text(4_095), text(4_096));
    producer.send(Message::new("orders", short.clone())).await.unwrap();
    producer.send(Message::new("orders", noise(100_000))).await.unwrap();
    let batch = [&short, &long].map(|body| Message::new("orders", body.clone()));
    producer.send_batch(&batch, SendOptions::default()).await.unwrap();
    let stored = cluster.broker.stored("orders");
    let mut lengths: Vec<_> = stored.iter().map(|message| (message.sys_flag, message.body.len())).collect();
    lengths.sort_unstable();
    assert_eq!(lengths, [(0, 4_095), (0, 4_095), (0, 4_096), (0, 100_000)]);
}

#[tokio::test]
async fn a_message_that_is_compressed_does_not_share_a_request() {
    let cluster = Cluster::start().await;
    let producer = cluster.client.producer("writers").compression(Compression::default());
    let producer = started(producer.auto_batch(AutoBatch::default())).await;
    let send = |length| producer.send(Message::new("orders", text(length)));
    let sent = futures_util::future::join_all([10, 5_000, 10, 5_000].map(send)).await;
    assert!(sent.iter().all(Result::is_ok), "{sent:?}");
    let stored = cluster.broker.stored("orders");
    assert_eq!(stored.iter().filter(|message| message.sys_flag == 0x301).count(), 2, "{stored:?}");
}

/// Runs `test` while all threads for blocking tasks are busy, until the test drops the sender.
fn without_free_threads(test: impl AsyncFnOnce(mpsc::Sender<()>)) {
    let runtime = Builder::new_current_thread().enable_all().max_blocking_threads(2).build();
    runtime.expect("a runtime").block_on(async {
        // It takes one of the two threads.
        steady_clock();
        let (end, ended) = mpsc::channel();
        let busy = spawn_blocking(move || ended.recv());
        test(end).await;
        busy.await.expect("no panic").expect_err("nothing is sent");
    });
}

#[test]
fn compressing_a_large_body_does_not_keep_other_tasks_from_running() {
    without_free_threads(async |end| {
        let cluster = Cluster::start().await;
        let producer = cluster.client.producer("writers").compression(Compression::default());
        let producer = started(producer).await;
        let mut large = pin!(producer.send(Message::new("orders", text(200_000))));
        for _ in 0..20 {
            tokio::select! {
                biased;
                sent = &mut large => panic!("the task of the send has compressed the body: {sent:?}"),
                sent = producer.send(Message::new("orders", text(10))) => drop(sent.unwrap()),
            }
        }
        drop(end);
        large.await.unwrap();
    });
}

#[test]
fn a_send_ends_at_its_deadline_while_its_body_is_compressed() {
    without_free_threads(async |_end| {
        let cluster = Cluster::start().await;
        let producer = cluster.client.producer("writers").compression(Compression::default());
        let producer = started(producer).await;
        let message = Message::new("orders", text(200_000));
        let mut options = SendOptions::default();
        options.deadline = Some(RequestDeadline::after(Duration::from_millis(50)));
        let error = producer.send_with(message, options).await.unwrap_err();
        assert!(matches!(error.kind(), SendErrorKind::DeadlineExpired), "{error}");
        assert_eq!((error.stage(), error.certainty()), (Stage::Admission, Certainty::NotSent));
        assert_eq!(cluster.broker.stored_count("orders"), 0);
    });
}

/// The test's only blocking thread stands for the processors: it runs the jobs that are ready once in each
/// step of the paused clock, and waits at a gate in between.
#[test]
#[ignore = "long: tests/run has it"]
fn compression_at_twice_the_capacity_of_the_processors_confirms_what_they_can_compress() {
    const STEP: Duration = Duration::from_millis(100);
    let runtime =
        Builder::new_current_thread().enable_time().start_paused(true).max_blocking_threads(1).build();
    runtime.unwrap().block_on(async {
        let network = Network::default();
        network.name_server(ONE_BROKER);
        network.always("a:1", STORED);
        let producer = network.producer().timeout(10 * STEP).compression(CompressionFormat::Lz4);
        let producer = started(producer).await;
        let processors = available_parallelism().map_or(1, usize::from);
        let message = Message::new("orders", vec![7; 20_000]);
        let mut sends = Vec::new();
        let mut gate = None;
        for _ in 0..50 {
            let (next_gate, opened) = mpsc::channel::<()>();
            let (reached, has_reached) = oneshot::channel();
            spawn_blocking(move || (reached.send(()), opened.recv()));
            drop(gate.replace(next_gate));
            has_reached.await.unwrap();
            for _ in 0..2 * processors {
                let producer = producer.clone();
                let message = message.clone();
                sends.push(tokio::spawn(async move { producer.send(message).await }));
            }
            settle().await;
            advance(STEP).await;
            settle().await;
        }
        drop(gate);
        let results = try_join_all(sends).await.unwrap();
        let confirmed = results[50 * processors..80 * processors].iter().filter(|it| it.is_ok()).count();
        assert!(confirmed >= 13 * processors, "{confirmed} of {} possible", 15 * processors);
    });
}
