//! Messages that the application holds at the shutdown of its client, drops, or fails.

use std::{future::ready, time::Duration};

use futures_util::future::try_join_all;
use rocketmq_client::{
    Client, Delivery, GroupDelivery, MessageDelivery, PulledMessage, QueuePosition, ShutdownReport,
};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{Instant, sleep, timeout};

use crate::support::{
    failed_messages::delay_levels,
    group_network::{Cluster, GROUP, Order, logged, member, receive, receive_all, run, started, within},
    network::{ACK, BATCH_ACK},
    records::Popped,
    scripted_pops::{self as consumer_network, once},
    values::SECOND,
};

const BOUND: Duration = Duration::from_secs(20);
/// How long the application works on its messages after the shutdown has begun.
const WORK: Duration = Duration::from_secs(5);

/// Shuts `client` down while the application works, and then runs `settle`. Returns the report and the time
/// of the shutdown.
async fn shut_down(client: &Client, settle: impl Future<Output = ()>) -> (ShutdownReport, Duration) {
    let began = Instant::now();
    let application = async {
        sleep(WORK).await;
        settle.await;
    };
    tokio::join!(async { (client.shutdown(BOUND).await, began.elapsed()) }, application).0
}

/// Checks that the shutdown has waited for ten messages: until they were acked, or else until shortly before
/// its bound.
#[track_caller]
fn assert_waited((report, elapsed): (ShutdownReport, Duration), acked: usize) {
    assert_eq!((report.finished, report.unfinished), (acked, 10 - acked));
    // The close of a connection can take a second if its broker holds a request.
    let expected = if acked == 10 { WORK..=WORK + SECOND } else { BOUND - 2 * SECOND..=BOUND + SECOND / 2 };
    assert!(expected.contains(&elapsed), "{elapsed:?} with {acked} acks");
}

#[tokio::test(start_paused = true)]
async fn a_client_waits_for_the_messages_of_a_pop_consumer_and_counts_the_rest() {
    for acked in [10, 6] {
        let cluster = consumer_network::Cluster::new(once(Popped::singles(0, 10)));
        let (consumer, mut held) = (cluster.consumer(), Vec::new());
        for _ in 0..10 {
            held.push(consumer_network::receive(&consumer).await);
        }
        let ack = async { drop(try_join_all(held[..acked].iter().map(Delivery::ack)).await.unwrap()) };
        assert_waited(shut_down(&cluster.client, ack).await, acked);
        assert_ne!(cluster.broker.count(ACK) + cluster.broker.count(BATCH_ACK), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_waits_for_the_messages_of_a_pull_consumer_and_counts_the_rest() {
    for acked in [10, 6] {
        let cluster = Cluster::with(1, 10);
        let client = cluster.host().client().build().unwrap();
        let consumer = client.pull_consumer(GROUP, "orders").start(QueuePosition::Earliest).build().unwrap();
        let mut held = Vec::new();
        for _ in 0..10 {
            held.push(consumer.receive().await.unwrap());
        }
        let ack = async { held[..acked].iter().for_each(PulledMessage::ack) };
        assert_waited(shut_down(&client, ack).await, acked);
        assert_eq!(cluster.committed(0), acked);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_waits_for_the_messages_of_a_member_and_counts_the_rest() {
    for acked in [10, 6] {
        let cluster = Cluster::with(1, 10);
        let client = cluster.host().client().build().unwrap();
        let builder = member(&client).start(QueuePosition::Earliest);
        let consumer = started(builder).await;
        let mut held = receive_all(&consumer).await;
        let ack = async { held.drain(..acked).for_each(GroupDelivery::ack) };
        assert_waited(shut_down(&client, ack).await, acked);
        assert_eq!(cluster.committed(0), acked);
    }
}

#[tokio::test(start_paused = true)]
async fn the_bound_of_a_shutdown_replaces_the_handover_timeout() {
    let cluster = Cluster::with(1, 1);
    let client = cluster.host().client().build().unwrap();
    let consumer = started(member(&client).start(QueuePosition::Earliest).handover_timeout(SECOND)).await;
    let held = receive(&consumer).await;
    let (report, _) = shut_down(&client, async { held.ack() }).await;
    assert_eq!((report.finished, report.unfinished, cluster.committed(0)), (1, 0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_client_waits_for_the_message_of_a_pull_consumer_that_was_dropped() {
    let cluster = Cluster::with(1, 1);
    let client = cluster.host().client().build().unwrap();
    let consumer = client.pull_consumer(GROUP, "orders").start(QueuePosition::Earliest).build().unwrap();
    let held = consumer.receive().await.unwrap();
    drop(consumer);
    let (report, _) = shut_down(&client, async { held.ack() }).await;
    assert_eq!((report.finished, report.unfinished, cluster.committed(0)), (1, 0, 1));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_delivery_that_is_always_dropped_becomes_a_dead_letter_after_its_attempts() {
    for order in Order::ALL {
        let (cluster, mut attempts) = (Cluster::with(1, 1), Vec::new());
        let consumer =
            started(order.of(cluster.member()).start(QueuePosition::Earliest).max_attempts(3)).await;
        while attempts.len() < 12
            && let Ok(delivery) = timeout(60 * SECOND, consumer.receive()).await
        {
            attempts.push(delivery.unwrap().attempt());
        }
        assert_eq!(attempts, [1, 2, 3], "{order:?}");
        assert_eq!(cluster.brokers().dead_letters.len(), 1, "{order:?}");
        assert_eq!(cluster.committed(0), 1, "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_retry_delay_of_an_unordered_member_chooses_the_delay_level() {
    let cluster = Cluster::with(1, 1);
    let host = cluster.host();
    let builder = host.member().start(QueuePosition::Earliest).retry_delay(4 * SECOND).max_attempts(3);
    let consumer = started(builder).await;
    let _running = run(&consumer, |_| ready(Err("a worm".into())));
    assert!(within(120 * SECOND, || cluster.brokers().dead_letters.len() == 1).await);
    let levels = delay_levels(&host);
    // Level 2 is 5 s.
    assert_eq!(levels[..2], [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_pull_consumer_warns_of_the_messages_that_its_shutdown_repeats() {
    let (log, cluster) = (LogSink::install(), Cluster::with(1, 2));
    let builder = cluster.host().client().build().unwrap().pull_consumer("billing", "orders");
    let consumer = builder.start(QueuePosition::Earliest).build().unwrap();
    consumer.receive().await.unwrap().settle(Err("no stock".into())).await.unwrap();
    consumer.receive().await.unwrap().ack();
    assert_eq!(consumer.shutdown(Duration::from_secs(10)).await.repeated, 1);
    assert!(logged(&log, "released before its messages are finished"));
}
