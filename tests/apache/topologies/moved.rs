//! The only broker is restarted at another address, with a busy producer and an idle one.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};

use rocketmq_client::{Duplicates, Message, Producer};
use rocketmq_tests::apache::{BrokerSpec, Member, wait_for};
use rocketmq_transport::Certainty;

use crate::support::{
    setup::{RESTART, cluster_of, producer, started, wait_until_idle},
    traffic::{Traffic, compare_with_store},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_moves_to_another_address_and_port_fails_no_send_of_a_busy_or_an_idle_producer() {
    let mut cluster = cluster_of(BrokerSpec::new("broker-a"));
    for topic in ["busy", "idle"] {
        cluster.create_topic(topic, 4).expect("a running broker");
    }
    let settings = || producer(cluster.namesrv()).timeout(RESTART);
    // Sends with the certainty `Unknown` are not retried, so they are reported.
    let busy = started(settings().duplicates(Duplicates::Forbid)).await;
    let idle = started(settings()).await;
    idle.send(Message::new("idle", "before")).await.expect("a running broker");
    let idle_since = Instant::now();
    let traffic = Traffic::start(&busy, "busy");
    traffic.wait_for_stored(SENDS);

    let [before] = cluster.brokers()[..] else { panic!("one broker") };
    let ip = Ipv4Addr::new(127, 0, 0, 2);
    cluster.relocate(Member::Broker(0), ip).unwrap_or_else(|error| panic!("{error}"));
    let [after] = cluster.brokers()[..] else { panic!("one broker") };
    assert!(after.ip() != before.ip() && after.port() != before.port(), "{before} and {after}");

    traffic.wait_for_stored(SENDS);
    let outcomes = traffic.end().await;
    wait_until_idle(&busy);
    for outcome in outcomes.values() {
        match outcome {
            Ok(receipt) => assert!(receipt.elapsed() <= receipt.budget()),
            Err(error) => assert_eq!(error.certainty(), Certainty::Unknown, "{error}"),
        }
    }
    // This also compares the sends with the certainty `Unknown` with the store.
    let compared = compare_with_store(&outcomes, &cluster.dump("busy").expect("a running broker"));
    assert_eq!(compared.repeated, 0, "{compared:?}");

    // Nothing is sent here, so only the producer's own tasks can find the broker.
    wait_until_connected(&idle, after, idle_since + IDLE);
    let receipt = idle.send(Message::new("idle", "after")).await.expect("a running broker");
    let [attempt] = receipt.attempts() else { panic!("{receipt:?}") };
    assert_eq!(attempt.peer().to_string(), after.to_string());
    assert_eq!(cluster.dump("idle").expect("a running broker").len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_a_translated_address_is_followed_to_another_port() {
    let mut cluster = cluster_of(BrokerSpec::new("broker-a"));
    cluster.create_topic("busy", 4).expect("a running broker");
    let settings = producer(cluster.namesrv()).address_map("127.0.0.1=localhost").timeout(RESTART);
    let producer = started(settings).await;
    let traffic = Traffic::start(&producer, "busy");
    traffic.wait_for_stored(SENDS);
    cluster.relocate(Member::Broker(0), Ipv4Addr::LOCALHOST).unwrap_or_else(|error| panic!("{error}"));
    traffic.wait_for_stored(SENDS);
    let outcomes = traffic.end().await;
    for outcome in outcomes.values() {
        let receipt = outcome.as_ref().unwrap_or_else(|error| panic!("{error}"));
        assert!(receipt.attempts().iter().all(|attempt| attempt.peer().host() == "localhost"), "{receipt:?}");
    }
}

/// Waits until `producer` is connected to `broker`, and at least until `idle_until`. It blocks.
fn wait_until_connected(producer: &Producer, broker: SocketAddr, idle_until: Instant) {
    let check = || {
        let usage = producer.usage();
        let known = usage.peers.iter().any(|peer| peer.peer.to_string() == broker.to_string());
        if known && Instant::now() >= idle_until { Ok(()) } else { Err(format!("{usage:?}")) }
    };
    wait_for("heartbeat at the new address", NOTICE, check).unwrap_or_else(|error| panic!("{error}"));
}

/// The number of successful sends before and after the move.
const SENDS: usize = 1500;
/// How long the idle producer sends nothing, including the move.
const IDLE: Duration = Duration::from_secs(60);
/// The time to notice the move. Routes are refreshed every 30 seconds.
const NOTICE: Duration = Duration::from_secs(60);
