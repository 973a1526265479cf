//! One producer in several runtimes, for example a static that all tests of an application use.

use std::time::Duration;

use rocketmq_client::{Client, Duplicates, EmbeddedBroker, Producer, QueuePosition};
use rocketmq_transport::{
    Certainty,
    test_support::{LogSink, steady_clock},
};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    time::{Instant, sleep, timeout},
};

use crate::support::network::{
    HEARTBEAT, MS, Network, ONE_BROKER, ROUTE, Reply, SEND, STORED, answer, message,
};

/// A runtime with its own paused clock.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime")
}

/// The counts in the aggregated log lines.
fn folded(log: &LogSink) -> Vec<String> {
    log.lines().iter().filter_map(|line| line.fields.get("folded").cloned()).collect()
}

/// Makes ten sends fail in the same way. Three get a line each.
async fn fail(producer: &Producer) {
    for _ in 0..10 {
        producer.send(message()).await.expect_err("the message is refused");
    }
}

#[test]
fn the_next_use_restarts_every_background_task_after_the_end_of_its_runtime() {
    let network = Network::default();
    let names = network.name_server(ONE_BROKER);
    let broker = network.peer("a:1", |_, number| match number % 12 {
        0 => STORED,
        1 => Reply::Silence,
        _ => answer(13, "illegal"),
    });
    let producer = network.producer().attempts(1).timeout(500 * MS).build().expect("settings in range");
    for uses in 1..=3 {
        let log = LogSink::install();
        let runtime = runtime();
        runtime.block_on(async {
            // The clock starts with the runtime. It has to be later than the clocks of the earlier runtimes.
            sleep(Duration::from_secs(200) * uses).await;
            // Dial, writer, reader and driver, and the route lookup, because the route is stale.
            let before = (broker.connections().0, names.count(ROUTE));
            producer.send(message()).await.expect("it is stored");
            sleep(MS).await;
            assert_eq!((broker.connections().0, names.count(ROUTE)), (before.0 + 1, before.1 + 1));
            // The keeper removes a tombstone at the end of its window. Heartbeats and regular lookups
            // continue.
            let (beats, lookups) = (broker.count(HEARTBEAT), names.count(ROUTE));
            producer.send(message()).await.expect_err("nobody answers it");
            let tombstones = || producer.usage().peers.iter().map(|peer| peer.tombstones).sum::<u64>();
            assert_eq!(tombstones(), 1);
            sleep(Duration::from_secs(65)).await;
            assert_eq!(tombstones(), 0);
            assert!(broker.count(HEARTBEAT) >= beats + 2, "{beats} heartbeats, and no more");
            assert!(names.count(ROUTE) >= lookups + 2, "{lookups} lookups, and no more");
            fail(&producer).await;
            assert_eq!(folded(&log), [""; 0]);
        });
        drop(runtime);
        assert_eq!(folded(&log), ["7"], "the end of the runtime writes the line that is due");
    }

    runtime().block_on(async {
        producer.send(message()).await.expect("it is stored");
        let begun = Instant::now();
        producer.shutdown(Duration::from_secs(60)).await;
        assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
        // The scripted peers end their handlers after a while.
        sleep(Duration::from_secs(6)).await;
        assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
    });
}

#[test]
fn a_shutdown_keeps_its_bound_in_any_runtime() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.peer("a:1", |_, number| if number == 0 { STORED } else { Reply::Silence });
    let producer = network.producer().build().expect("settings in range");
    let still = runtime();
    still.block_on(async {
        producer.send(message()).await.expect("it is stored");
        let send = tokio::spawn({
            let producer = producer.clone();
            async move { producer.send(message()).await }
        });
        // A shutdown that has begun, in a runtime that is not driven any more.
        let producer = producer.clone();
        tokio::spawn(async move { producer.shutdown(Duration::from_secs(60)).await });
        assert!(timeout(100 * MS, send).await.is_err());
    });
    runtime().block_on(async {
        let begun = Instant::now();
        let report = producer.shutdown(100 * MS).await;
        assert_eq!((report.finished, report.unfinished), (0, 1));
        assert!(begun.elapsed() <= 600 * MS, "{:?}", begun.elapsed());
    });
    assert_eq!(broker.count(SEND), 2);
}

/// The task of a batch or a queue runs in the runtime of its first message.
#[test]
fn messages_that_were_submitted_in_another_runtime_are_sent_when_the_first_one_ends() {
    let message = || message().with_keys(["k"]);
    let keyed = message().with_sharding_key("order-17").unwrap();
    for (message, is_in_flight) in
        [(message(), false), (message(), true), (keyed.clone(), false), (keyed, true)]
    {
        for duplicates in [Duplicates::default(), Duplicates::Forbid] {
            let network = Network::default();
            network.name_server(ONE_BROKER);
            let broker = network.peer("a:1", |_, _| Reply::Stored(100 * MS, 0));
            let producer = network.producer().duplicates(duplicates).timeout(60_000 * MS).build().unwrap();
            let (first, second) = (runtime(), runtime());
            drop(first.block_on(producer.submit(message.clone())).unwrap());
            let pending = second.block_on(producer.submit(message.clone())).unwrap();
            if is_in_flight {
                first.block_on(async { sleep(50 * MS).await });
                assert_eq!(broker.count(SEND), 1);
            }
            drop(first);
            let sent = second.block_on(pending);
            if is_in_flight && duplicates == Duplicates::Forbid {
                let error = sent.unwrap_err();
                assert_eq!((error.certainty(), broker.count(SEND)), (Certainty::Unknown, 1));
                assert!(error.to_string().contains("runtime"), "{error}");
            } else {
                sent.unwrap();
            }
        }
    }
}

#[test]
fn a_submitted_message_that_was_in_flight_when_its_runtime_ended_stays_unknown() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    network.peer("a:1", |_, number| if number == 0 { Reply::Silence } else { answer(13, "illegal") });
    let producer = network.producer().timeout(60_000 * MS).build().unwrap();
    let (first, second) = (runtime(), runtime());
    // With keys, both messages share the first request.
    drop(first.block_on(producer.submit(message().with_keys(["k"]))).unwrap());
    let pending = second.block_on(producer.submit(message().with_keys(["k"]))).unwrap();
    first.block_on(async { sleep(50 * MS).await });
    drop(first);
    let error = second.block_on(pending).unwrap_err();
    assert_eq!((error.code_id(), error.certainty()), ("RMQ-C08", Certainty::Unknown));
}

/// Without optimisation, a future is copied to the stack of each function that passes it on. Threads have
/// 2 MiB by default.
#[test]
fn the_first_use_of_each_role_fits_into_a_quarter_of_a_stack() {
    async fn use_all() {
        steady_clock();
        let broker = Box::pin(EmbeddedBroker::start()).await.unwrap();
        let client = Client::builder().namesrv(broker.namesrv().as_str()).build().unwrap();
        Box::pin(client.producer("shop").build().unwrap().send(message())).await.unwrap();
        let consumer = client.pop_consumer("billing", "orders").build().unwrap();
        Box::pin(consumer.start()).await.unwrap();
        Box::pin(consumer.receive().await.unwrap().ack()).await.unwrap();
        let pull = client.pull_consumer("audit", "orders").start(QueuePosition::Earliest).build().unwrap();
        pull.receive().await.unwrap().ack();
        Box::pin(client.shutdown(Duration::from_secs(10))).await;
    }
    let run = || Builder::new_current_thread().enable_all().build().unwrap().block_on(use_all());
    std::thread::Builder::new().stack_size(512 << 10).spawn(run).unwrap().join().unwrap();
}
