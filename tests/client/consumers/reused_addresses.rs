//! Brokers that restart, so that one can get the address of another.

use std::{collections::BTreeSet, time::Duration};

use rocketmq_client::{ClientBuilder, MessageQueue, QueuePosition};
use rocketmq_tests::any_consumer::AnyConsumer;
use rocketmq_transport::test_support::LogSink;
use tokio::time::{sleep, timeout};

use crate::support::{
    group_brokers::BROKER_CONFIG,
    group_network::{Cluster, Fault, GROUP, Host, NAME_SERVER, logged, member, record_of},
    network::{MS, ROUTE},
    sweep,
    values::{MINUTE, SECOND, queue},
};

fn queue_of_b(id: u32) -> MessageQueue {
    MessageQueue::new("orders", "b", id)
}

/// Two brokers with two queues each, whose messages have the same store time. One queue of b is empty.
fn cluster() -> Cluster {
    let cluster = Cluster::with(2, 100);
    cluster.fill(&queue_of_b(0), 50);
    cluster.fill(&queue_of_b(1), 0);
    // The model gives all brokers one IP address, so the port tells their records apart.
    cluster.brokers().log[200..].iter_mut().for_each(|record| record.stored_by = 3);
    cluster
}

async fn started(host: &Host, is_member: bool) -> AnyConsumer {
    started_with(host.client(), is_member).await
}

async fn started_with(client: ClientBuilder, is_member: bool) -> AnyConsumer {
    let consumer = built(client, is_member);
    consumer.start().await.expect("a start");
    consumer
}

fn built(client: ClientBuilder, is_member: bool) -> AnyConsumer {
    let client = client.build().expect("valid settings");
    let built = if is_member {
        member(&client).build().map(AnyConsumer::Group)
    } else {
        client.pull_consumer(GROUP, "orders").start(QueuePosition::Earliest).build().map(AnyConsumer::Pull)
    };
    built.expect("valid settings")
}

/// Acks messages until none has arrived for `quiet`, and returns their records.
async fn ack_all(consumer: &AnyConsumer, quiet: Duration) -> BTreeSet<usize> {
    let mut records = BTreeSet::new();
    while let Ok(message) = timeout(quiet, consumer.receive_and_ack()).await {
        records.insert(record_of(&message.expect("a message")));
    }
    records
}

async fn stop_all_servers(host: &Host) {
    host.path().redirects = ["ns:1", "a:1", "b:1"].map(|address| (address, None)).into();
    host.cut();
    sleep(10 * SECOND).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn another_broker_at_the_old_address_delivers_nothing_and_gets_no_commit() {
    // A paused queue makes no pulls, so its commit is the first request to reach the other broker.
    for (is_member, is_paused) in [(true, false), (true, true), (false, false), (false, true)] {
        let log = LogSink::install();
        let cluster = cluster();
        let host = cluster.host();
        let consumer = started(&host, is_member).await;
        (0..2).for_each(|id| consumer.set_paused(&queue(id), true));
        assert_eq!(ack_all(&consumer, 3 * SECOND).await.len(), 50);
        (0..2).for_each(|id| consumer.set_paused(&queue_of_b(id), is_paused));

        stop_all_servers(&host).await;
        (0..2).for_each(|id| cluster.fill(&queue_of_b(id), 10));
        host.path().redirects.insert("b:1", Some("a:1"));
        let foreign = ack_all(&consumer, 20 * SECOND).await.len();
        assert_eq!([foreign, cluster.committed(0), cluster.committed(1)], [0; 3], "{is_member} {is_paused}");
        assert!(logged(&log, "another broker may have taken over"));

        host.path().redirects.clear();
        host.cut();
        consumer.set_all_paused(false);
        assert_eq!(ack_all(&consumer, MINUTE).await, (0..200).chain(250..270).collect());
        assert!(!logged(&log, "truncated"));
        consumer.shutdown(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_that_returns_at_its_address_needs_no_name_server() {
    for is_member in [true, false] {
        let cluster = cluster();
        let host = cluster.host();
        let consumer = started(&host, is_member).await;
        assert_eq!(ack_all(&consumer, 3 * SECOND).await.len(), 250);
        stop_all_servers(&host).await;
        (0..2).for_each(|id| cluster.fill(&queue_of_b(id), 10));
        host.path().redirects.retain(|address, _| *address == "ns:1");
        assert_eq!(ack_all(&consumer, 10 * SECOND).await, (250..270).collect());
        assert_eq!([0, 1].map(|id| cluster.brokers().queue(&queue_of_b(id)).committed), [Some(60), Some(10)]);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_that_has_lost_messages_is_read_once_a_name_server_confirms_its_address() {
    let cluster = Cluster::with(1, 20);
    let host = cluster.host();
    host.fail(BROKER_CONFIG, Fault::Refuse(16, "no permission"));
    let consumer = started(&host, true).await;
    assert_eq!(ack_all(&consumer, 3 * SECOND).await.len(), 20);
    stop_all_servers(&host).await;
    cluster.brokers().queue(&queue(0)).records.truncate(17);
    cluster.fill(&queue(0), 6);
    host.path().redirects.remove("a:1");
    assert_eq!(ack_all(&consumer, 20 * SECOND).await.len(), 0);
    host.path().redirects.clear();
    assert_eq!(ack_all(&consumer, 12 * SECOND).await, (20..26).collect());
}

/// Lets broker a respond at the address of b for a while, and checks that no message of b is skipped.
async fn assert_nothing_is_skipped(cluster: &Cluster, host: &Host, consumer: &AnyConsumer) {
    let log = LogSink::install();
    let first_new = cluster.brokers().log.len();
    (0..2).for_each(|id| cluster.fill(&queue_of_b(id), 10));
    host.path().redirects.insert("b:1", Some("a:1"));
    let foreign = ack_all(consumer, 20 * SECOND).await.len();
    assert_eq!([foreign, cluster.committed(0), cluster.committed(1)], [0; 3]);
    assert!(logged(&log, "another broker may have taken over"));

    host.path().redirects.clear();
    cluster.brokers().broker_mut("a").listed_at = None;
    host.cut();
    consumer.set_all_paused(false);
    assert_eq!(ack_all(consumer, MINUTE).await, (0..200).chain(first_new..first_new + 20).collect());
    consumer.shutdown(SECOND).await;
}

/// The name server keeps listing the dead broker. The route that the consumer has looked up during the
/// outage is still recent when the other broker starts.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_name_server_that_lists_two_brokers_at_one_address_confirms_neither() {
    for (is_member, outage) in [(true, 10_000), (true, 11_300), (false, 12_600), (false, 14_000)] {
        let cluster = cluster();
        let host = cluster.host();
        let consumer = started(&host, is_member).await;
        (0..2).for_each(|id| consumer.set_paused(&queue(id), true));
        assert_eq!(ack_all(&consumer, 3 * SECOND).await.len(), 50);
        host.path().redirects = ["a:1", "b:1"].map(|address| (address, None)).into();
        host.cut();
        sleep(outage * MS).await;
        cluster.brokers().broker_mut("a").listed_at = Some("b:1");
        assert_nothing_is_skipped(&cluster, &host, &consumer).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_consumer_that_has_read_nothing_waits_for_a_name_server() {
    for is_member in [true, false] {
        let cluster = Cluster::with(2, 100);
        (0..2).for_each(|id| cluster.fill(&queue_of_b(id), 0));
        let host = cluster.host();
        let consumer = started(&host, is_member).await;
        (0..2).for_each(|id| consumer.set_paused(&queue(id), true));
        stop_all_servers(&host).await;
        assert_nothing_is_skipped(&cluster, &host, &consumer).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_first_message_needs_no_name_server_while_the_connection_lasts() {
    for is_member in [true, false] {
        let cluster = Cluster::with(1, 0);
        let host = cluster.host();
        let consumer = started(&host, is_member).await;
        sleep(SECOND).await;
        host.fail(ROUTE, Fault::Lose);
        sleep(MINUTE).await;
        cluster.fill(&queue(0), 1);
        assert_eq!((ack_all(&consumer, 3 * SECOND).await.len(), cluster.committed(0)), (1, 1));
    }
}

/// The model has no server for several brokers, so broker a serves the queue of b as well.
#[tokio::test(start_paused = true)]
async fn brokers_that_share_the_address_of_a_proxy_or_a_translation_are_not_stalled() {
    for is_proxied in sweep::cases([true, false]) {
        let cluster = Cluster::with(1, 0);
        cluster.fill(&queue_of_b(0), 0);
        cluster.brokers().allows_skips = true;
        let host = cluster.host();
        let mut client = host.client();
        if is_proxied {
            host.path().is_proxied = true;
            cluster.brokers().broker_mut("b").listed_at = Some("a:1");
        } else {
            client = client.address_map("b:1=a:1");
        }
        let consumer = started_with(client, false).await;
        sleep(MINUTE).await;
        host.cut();
        cluster.fill(&queue(0), 1);
        for _ in 0..2 {
            timeout(5 * SECOND, consumer.receive_and_ack()).await.expect("no stall").expect("a message");
        }
    }
}

/// Broker a runs at the address of b, which is gone but stays listed.
fn cluster_with_stale_name() -> Cluster {
    let cluster = cluster();
    (2..12).for_each(|id| cluster.fill(&queue_of_b(id), 0));
    cluster.brokers().stop_master("b");
    cluster.brokers().broker_mut("a").listed_at = Some("b:1");
    cluster
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_stale_name_at_its_address_does_not_stall_a_broker() {
    for is_member in [true, false] {
        let cluster = cluster_with_stale_name();
        let host = cluster.distant_host();
        let consumer = built(host.client(), is_member);
        assert_eq!(ack_all(&consumer, 20 * SECOND).await, (0..200).collect());
        assert_eq!([cluster.committed(0), cluster.committed(1)], [100; 2]);
        let asked = host.seen(BROKER_CONFIG).len();
        // Once for each broker, topic and connection.
        assert!(asked <= 8, "the queues of b do not share their requests: {asked}");
        ack_all(&consumer, 5 * MINUTE).await;
        assert_eq!(host.seen(BROKER_CONFIG).len(), asked, "a connection that reported another name");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_stale_name_does_not_stall_a_broker_that_no_longer_has_the_last_message() {
    let cluster = cluster_with_stale_name();
    let host = cluster.distant_host();
    let consumer = built(host.client(), true);
    assert_eq!(ack_all(&consumer, 20 * SECOND).await.len(), 200);
    let first_new = cluster.brokers().log.len();
    for id in 0..2 {
        cluster.brokers().queue(&queue(id)).records.truncate(97);
        cluster.fill(&queue(id), 6);
    }
    host.cut();
    assert_eq!(ack_all(&consumer, 20 * SECOND).await, (first_new..first_new + 12).collect());
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_that_withholds_its_name_is_read_once_it_tells_it_or_the_stale_name_is_gone() {
    for (fault, is_granted) in [(Fault::Refuse(16, "no permission"), true), (Fault::Lose, false)] {
        let cluster = cluster_with_stale_name();
        let host = cluster.distant_host();
        host.fail(BROKER_CONFIG, fault);
        let consumer = built(host.client(), true);
        assert_eq!(ack_all(&consumer, 20 * SECOND).await.len(), 0);
        if is_granted {
            host.heal();
        } else {
            cluster.brokers().broker_mut("b").is_unlisted = true;
        }
        assert_eq!(ack_all(&consumer, 20 * SECOND).await, (0..200).collect());
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_hand_over_needs_no_name_server() {
    let cluster = Cluster::with(1, 0);
    cluster.fill(&queue_of_b(0), 0);
    let leaving = started(&cluster.host(), true).await;
    let staying = started(&cluster.host(), true).await;
    sleep(MINUTE).await;
    cluster.brokers().stop_master(NAME_SERVER);
    sleep(MINUTE).await;
    leaving.shutdown(10 * SECOND).await;
    [queue(0), queue_of_b(0)].iter().for_each(|queue| cluster.fill(queue, 5));
    assert_eq!(ack_all(&staying, 20 * SECOND).await, (0..10).collect());
}

#[tokio::test(start_paused = true)]
async fn a_broker_of_the_same_name_in_another_cluster_is_not_read() {
    let cluster = Cluster::with(1, 0);
    let host = cluster.host();
    let consumer = started(&host, true).await;
    stop_all_servers(&host).await;
    cluster.brokers().broker_mut("a").cluster = "staging";
    cluster.fill(&queue(0), 5);
    host.path().redirects.remove("a:1");
    assert_eq!(ack_all(&consumer, 20 * SECOND).await.len(), 0);
}

/// The model plays the other cluster's broker with the same name, cluster name and address.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_with_both_names_of_ours_is_not_read_if_it_lacks_our_message_or_has_no_route() {
    for (is_member, read_before, is_name_server_up) in
        [(true, 20, true), (false, 20, true), (true, 20, false), (true, 0, true), (false, 0, true)]
    {
        let log = LogSink::install();
        let cluster = Cluster::with(1, read_before);
        let host = cluster.host();
        let consumer = started(&host, is_member).await;
        assert_eq!(ack_all(&consumer, 3 * SECOND).await.len(), read_before);
        stop_all_servers(&host).await;
        cluster.brokers().broker_mut("a").is_unlisted = true;
        cluster.brokers().queue(&queue(0)).records.clear();
        cluster.fill(&queue(0), 50);
        if is_name_server_up {
            // During the backoff after a failed dial, the name server would still count as down.
            host.path().redirects.remove("ns:1");
            sleep(10 * SECOND).await;
        }
        host.path().redirects.retain(|address, _| *address == "ns:1");
        let foreign = ack_all(&consumer, MINUTE).await.len();
        let case = format!("{is_member} {read_before} {is_name_server_up}");
        assert_eq!([foreign, cluster.committed(0)], [0, read_before], "{case}");
        assert!(logged(&log, "another broker may have taken over"), "{case}");
    }
}
