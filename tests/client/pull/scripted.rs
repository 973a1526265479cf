//! The pull consumer with scripted brokers.

use std::time::Duration;

use rocketmq_client::{PulledMessage, QueuePosition};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{Instant, sleep, timeout};
use tracing::Level;

use crate::support::{
    network::{ACK, COMMIT, COMMITTED, MS, Network, ONE_BROKER, PULL, Reply, Scripted, TWO_BROKERS, answer},
    records::Pulled,
    scripted_pulls::{THREE_QUEUES, broker, builder, offsets, pull, receive},
    values::{SECOND, is_check, number, queue},
};

/// Sets the broker to read from next.
fn suggesting(reply: Reply, suggested: i64) -> Reply {
    match reply {
        Reply::Pulled(wait, code, remark, pulled) => {
            Reply::Pulled(wait, code, remark, Pulled { suggested, ..pulled })
        }
        other => other,
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_silent_broker_delays_no_other_queue() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let silent = broker(&network, "a:1", 0, |_, _| Reply::Silence);
    broker(&network, "b:1", 0, |request, _| pull(request, 0, 10_000));
    let client = network.client();
    let consumer = client.pull_consumer("audit", "orders").max_buffered(4).build().unwrap();
    for offset in 0..1_000 {
        let began = Instant::now();
        assert_eq!(receive(&consumer).await.queue_offset(), offset);
        assert!(began.elapsed() <= MS, "{:?}", began.elapsed());
    }
    assert_eq!(silent.count(PULL), 1);
}

#[tokio::test(start_paused = true)]
async fn a_full_buffer_that_nobody_reads_blocks_no_commit_and_requests_no_more() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = broker(&network, "a:1", 0, |request, _| pull(request, 0, 10_000));
    let consumer = builder(&network.client()).max_buffered(8).build().unwrap();
    receive(&consumer).await.ack();
    sleep(SECOND).await;
    let requested: i64 = offsets(&broker, PULL, "maxMsgNums").iter().sum();
    assert!((8..=9).contains(&requested), "{requested}");
    let began = Instant::now();
    consumer.commit().await.into_complete().unwrap();
    assert_eq!((offsets(&broker, COMMIT, "commitOffset"), began.elapsed()), (vec![1], Duration::ZERO));
}

/// A route with a replica of broker a.
const WITH_REPLICA: &str = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"a:1","1":"a:2"}}],
    "queueDatas":[{"brokerName":"a","perm":6,"readQueueNums":2,"writeQueueNums":2}]}"#;

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_suggested_replica_is_read_until_it_fails() {
    let network = Network::default();
    network.name_server(WITH_REPLICA);
    // After switching servers, the consumer verifies the last message with a pull that returns immediately.
    let master = broker(&network, "a:1", 0, |request, _| suggesting(pull(request, 0, 1_000), 1));
    let replica = broker(&network, "a:2", 0, move |request, _| match number(request, "queueOffset") {
        offset if offset < 4 || is_check(request) => suggesting(pull(request, 0, 1_000), 1),
        4 => Reply::Cut,
        // The replica lacks the last messages.
        6 => pull(request, 0, 1),
        _ => answer(1, "went wrong"),
    });
    let consumer = builder(&network.client()).max_buffered(1).build().unwrap();
    for offset in 0..12 {
        // After each failure, the master's suggestions are ignored for 30 s.
        if (4..7).contains(&offset) {
            sleep(31 * SECOND).await;
        }
        let began = Instant::now();
        let message = receive(&consumer).await;
        assert_eq!(message.queue_offset(), offset);
        assert!(began.elapsed() <= 110 * MS, "{offset}: {:?}", began.elapsed());
        message.ack();
    }
    let pulled = |server: &Scripted| {
        Vec::from_iter(
            server.seen(PULL).iter().filter(|it| !is_check(it)).map(|it| number(it, "queueOffset")),
        )
    };
    assert_eq!(pulled(&replica)[..6], [1, 2, 3, 4, 6, 8]);
    assert_eq!(pulled(&master)[..4], [0, 4, 5, 6]);
    consumer.shutdown(SECOND).await;
    assert_eq!((offsets(&master, COMMIT, "commitOffset").pop(), replica.count(ACK)), (Some(12), 0));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_seek_ends_the_request_that_is_held_and_begins_another_one_at_once() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = broker(&network, "a:1", 10, |request, _| pull(request, 0, 10));
    let consumer = builder(&network.client()).build().unwrap();
    assert!(timeout(SECOND, consumer.receive()).await.is_err());
    for position in 0..5 {
        let began = Instant::now();
        consumer.seek([queue(0)], QueuePosition::Offset(position));
        assert_eq!(receive(&consumer).await.queue_offset(), position);
        assert_eq!(began.elapsed(), Duration::ZERO);
        sleep(SECOND).await;
    }
    consumer.pause([queue(0)]);
    sleep(SECOND).await;
    let pulls = broker.count(PULL);
    sleep(60 * SECOND).await;
    assert_eq!(broker.count(PULL), pulls, "a paused queue is not pulled");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_within_its_bound_in_any_state() {
    for (state, pulls, commits) in [
        ("no broker responds", Reply::Silence, Reply::Silence),
        ("commits are silent", Reply::Bare, Reply::Silence),
        ("commits are refused", Reply::Bare, answer(26, "subscription group [audit] does not exist")),
    ] {
        let network = Network::default();
        network.name_server(ONE_BROKER);
        network.peer("a:1", move |request, _| match (request.code().0, pulls) {
            (COMMITTED, Reply::Silence) | (PULL, Reply::Silence) => Reply::Silence,
            (COMMITTED, _) => Reply::Offset(Duration::ZERO, 0),
            (PULL, _) => pull(request, 0, 10),
            _ => commits,
        });
        let client = network.client();
        let consumer = builder(&client).build().unwrap();
        if let Ok(Ok(message)) = timeout(SECOND, consumer.receive()).await {
            message.ack();
        }
        let receiving = consumer.clone();
        let receiving = tokio::spawn(async move { while receiving.receive().await.is_ok() {} });
        sleep(SECOND).await;
        let began = Instant::now();
        let report = consumer.shutdown(2 * SECOND).await;
        assert!(began.elapsed() <= 2 * SECOND, "{state}: {:?}", began.elapsed());
        let is_known = !matches!(pulls, Reply::Silence);
        assert_eq!((report.committed, report.uncommitted), (0, usize::from(is_known)), "{state}");
        assert_eq!(report.unacked, if is_known { 9 } else { 0 }, "{state}");
        receiving.await.unwrap();
        drop(consumer);
        sleep(200 * SECOND).await;
        assert!(client.usage().is_idle(), "{state}: {:?}", client.usage());
    }
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_never_received_ends_at_once_and_keeps_no_client_alive() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = broker(&network, "a:1", 0, |request, _| pull(request, 0, 10));
    let client = network.client();
    let unused = builder(&client).build().unwrap();
    let began = Instant::now();
    assert_eq!(unused.shutdown(SECOND).await.uncommitted, 0);
    assert_eq!((began.elapsed(), broker.connections()), (Duration::ZERO, (0, 0)));
    let consumer = builder(&client).build().unwrap();
    receive(&consumer).await.ack();
    drop((consumer, unused, client));
    sleep(60 * SECOND).await;
    assert_eq!(offsets(&broker, COMMIT, "commitOffset"), [1]);
    assert_eq!(broker.connections(), (2, 2));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_topic_gains_and_loses_queues() {
    let network = Network::default();
    let (_names, routes) = network.changing_name_server(Reply::Body(Duration::ZERO, ONE_BROKER));
    let broker = broker(&network, "a:1", 0, |request, _| pull(request, 0, 1));
    let client = network.client();
    let consumer = client.pull_consumer("audit", "orders").build().unwrap();
    let mut received = Vec::new();
    while let Ok(message) = timeout(SECOND, consumer.receive()).await {
        received.push(message.unwrap().queue().id());
    }
    routes.set(Reply::Body(Duration::ZERO, THREE_QUEUES));
    received.push(receive(&consumer).await.queue().id());
    received.sort_unstable();
    assert_eq!(received, [0, 1, 2]);
    routes.set(Reply::Body(Duration::ZERO, ONE_BROKER));
    sleep(60 * SECOND).await;
    let pulls = |id| offsets(&broker, PULL, "queueId").iter().filter(|queue| **queue == id).count();
    let (kept, lost) = (pulls(0), pulls(2));
    sleep(60 * SECOND).await;
    assert!(pulls(0) > kept);
    assert_eq!(pulls(2), lost);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_held_takes_the_place_of_no_other_one() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    broker(&network, "a:1", 10, |request, _| pull(request, 0, 10));
    let client = network.client();
    let consumer = builder(&client).build().unwrap();
    timeout(SECOND, consumer.receive()).await.expect_err("the queue has no message");
    let usage = client.usage();
    let broker = usage.peers.iter().find(|peer| peer.peer.as_str() == "a:1").unwrap();
    assert_eq!((broker.long_poll.requests, broker.data.requests), (1, 0));
}

#[test]
fn a_consumer_continues_in_another_runtime_where_it_was() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = broker(&network, "a:1", 0, |request, _| pull(request, 0, 100));
    let consumer = builder(&network.client()).build().unwrap();
    let mut old = Vec::new();
    for uses in 0..3 {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(async {
            // This runtime's clock must be ahead of the earlier runtimes' clocks.
            sleep(60 * SECOND * uses).await;
            let message = receive(&consumer).await;
            assert_eq!(message.queue_offset(), i64::from(uses));
            old.push(message);
            if uses == 2 {
                old.iter().for_each(PulledMessage::ack);
                assert_eq!(consumer.shutdown(10 * SECOND).await.committed, 1);
            }
        });
    }
    assert_eq!(offsets(&broker, COMMIT, "commitOffset").last(), Some(&3));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_that_is_down_gets_a_log_line_a_minute_and_not_one_for_each_queue() {
    for reply in [Reply::Silence, Reply::Cut, answer(14, "not available")] {
        let log = LogSink::install();
        let network = Network::default();
        network.name_server(ONE_BROKER);
        broker(&network, "a:1", 0, |request, _| pull(request, 0, 100));
        let client = network.client();
        let consumer = client.pull_consumer("audit", "orders").queues((0..8).map(queue)).build().unwrap();
        receive(&consumer).await.ack();
        network.peer("a:1", move |_, _| reply).cut();
        sleep(300 * SECOND).await;
        let lines = log.lines();
        let lines: Vec<_> = lines.iter().filter(|line| line.level <= Level::WARN).collect();
        assert!((4..=6).contains(&lines.len()), "{lines:#?}");
    }
}
