//! A POP consumer whose broker is 10 ms away: pipelining, prefetching and background acks.

use std::{
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_client::{ConsumerReport, HandlerError, PopConsumer, PopConsumerBuilder, StartPosition};
use rocketmq_transport::test_support::LogSink;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use crate::support::{
    group_network::{Cluster, Fault, GROUP, Host, logged, within},
    network::{ACK, BATCH_ACK, MS},
    sweep,
    values::SECOND,
};

fn backlog(messages: usize) -> (Cluster, Host, PopConsumerBuilder) {
    let cluster = Cluster::with(4, messages / 4);
    cluster.brokers().allows_skips = true;
    let host = cluster.distant_host();
    let builder = host.client().build().expect("valid settings").pop_consumer(GROUP, "orders");
    (cluster, host, builder.start(StartPosition::Earliest))
}

/// Runs handlers that take `time`, and counts their calls.
fn run(
    consumer: &PopConsumer,
    concurrency: usize,
    time: Duration,
) -> (Arc<AtomicUsize>, JoinHandle<ConsumerReport>) {
    let (consumer, calls) = (consumer.clone(), Arc::new(AtomicUsize::new(0)));
    let (counted, concurrency) = (calls.clone(), NonZeroUsize::new(concurrency).expect("not zero"));
    let handler = move |_| {
        counted.fetch_add(1, Relaxed);
        async move {
            if !time.is_zero() {
                sleep(time).await;
            }
            Ok::<_, HandlerError>(())
        }
    };
    (calls, tokio::spawn(async move { consumer.run(concurrency, handler).await.expect("no broker refuses") }))
}

async fn ack_in_background(consumer: &PopConsumer, messages: usize) {
    for _ in 0..messages {
        timeout(SECOND, consumer.receive())
            .await
            .expect("a message in time")
            .expect("a message")
            .ack_in_background();
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn one_quick_handler_reads_a_backlog_with_several_requests_in_flight() {
    let (cluster, host, builder) = backlog(4_000);
    let consumer = builder.build().unwrap();
    consumer.start().await.unwrap();
    let (began, (calls, running)) = (Instant::now(), run(&consumer, 1, Duration::ZERO));
    assert!(within(SECOND, || calls.load(Relaxed) == 4_000).await);
    // One request at a time takes 125 round trips.
    assert!(began.elapsed() <= 300 * MS, "{:?}", began.elapsed());
    assert_eq!(host.take_depth(), 16);
    consumer.close();
    assert_eq!(
        (running.await.unwrap().acked, cluster.brokers().lent()),
        (4_000, 0),
        "run waits for its acks"
    );
    assert!(host.seen(ACK).len() + host.seen(BATCH_ACK).len() < 125);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn slow_handlers_prefetch_no_more_than_the_default_limit() {
    for (concurrency, time) in [(1, 20 * MS), (200, 10 * SECOND)] {
        let (cluster, host, builder) = backlog(2_000);
        let (calls, _running) = run(&builder.build().unwrap(), concurrency, time);
        sleep(5 * SECOND).await;
        let popped: usize = (0..4).map(|id| cluster.committed(id)).sum();
        assert!((calls.load(Relaxed)..=calls.load(Relaxed) + 32).contains(&popped), "{popped}, {calls:?}");
        assert_eq!(host.take_depth(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_is_set_is_not_exceeded() {
    for (limit, depth) in sweep::cases([(32, 1..=1), (256, 2..=8)]) {
        let (cluster, host, builder) = backlog(2_000);
        let consumer = builder.max_buffered(limit).build().unwrap();
        ack_in_background(&consumer, 1_000).await;
        sleep(SECOND).await;
        assert!(depth.contains(&host.take_depth()));
        assert!(cluster.brokers().lent() <= limit);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn messages_beyond_the_limit_go_back_when_the_application_slows_down() {
    let (cluster, _host, builder) = backlog(4_000);
    let consumer = builder.build().unwrap();
    ack_in_background(&consumer, 2_000).await;
    sleep(SECOND).await;
    assert!(cluster.brokers().lent() > 200);
    sleep(4_100 * MS).await;
    assert_eq!(cluster.brokers().lent(), 32);
    for _ in 0..2_000 {
        let delivery = timeout(SECOND, consumer.receive()).await.unwrap().unwrap();
        assert_eq!(delivery.attempt(), 1);
        delivery.ack_in_background();
    }
    let report = consumer.shutdown(5 * SECOND).await;
    assert_eq!((report.unconfirmed_acks, report.unreturned, cluster.brokers().lent()), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn an_ack_in_the_background_is_repeated_and_needs_no_batch_request() {
    for fault in [Fault::RefuseOnce(2), Fault::Refuse(3, "request type 200151 not supported")] {
        let (cluster, host, builder) = backlog(100);
        let consumer = builder.build().unwrap();
        host.fail(BATCH_ACK, fault);
        ack_in_background(&consumer, 100).await;
        assert_eq!((consumer.shutdown(5 * SECOND).await.unconfirmed_acks, cluster.brokers().lent()), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn an_ack_in_the_background_that_fails_is_logged_and_counted() {
    let (log, (_cluster, host, builder)) = (LogSink::install(), backlog(8));
    let consumer = builder.build().unwrap();
    [ACK, BATCH_ACK].into_iter().for_each(|code| host.fail(code, Fault::Lose));
    ack_in_background(&consumer, 8).await;
    assert_eq!(consumer.shutdown(10 * SECOND).await.unconfirmed_acks, 8);
    assert!(logged(&log, "the broker did not confirm a message's ack or retry"));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn handlers_wait_while_too_many_acks_are_unconfirmed_and_a_shutdown_counts_these() {
    let (_cluster, host, builder) = backlog(6_000);
    let consumer = builder.ack_timeout(30 * SECOND).build().unwrap();
    [ACK, BATCH_ACK].into_iter().for_each(|code| host.fail(code, Fault::Lose));
    let (calls, running) = run(&consumer, 1, Duration::ZERO);
    sleep(2 * SECOND).await;
    assert_eq!(calls.load(Relaxed), 4_096);
    let processed = consumer.shutdown(SECOND).await.processed;
    assert_eq!((processed.acked, processed.unconfirmed, processed.stopped), (0, 4_096, 0));
    assert_eq!(running.await.unwrap(), processed);
}
