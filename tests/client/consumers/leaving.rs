//! A pull or POP consumer leaves no heartbeat behind at its shutdown. A broker that handled one after the
//! process has ended would list the consumer for two minutes, and the group's members would assign it queues.

use std::time::Duration;

use rocketmq_client::Client;
use rocketmq_tests::any_consumer::AnyConsumer;
use tokio::time::{Instant, sleep};

use crate::support::{
    group_network::{Cluster, Fault, GROUP, Host, within},
    network::{HEARTBEAT, MEMBERS, MS, UNREGISTER},
    values::{MINUTE, SECOND},
};

type Build = fn(&Client, &str) -> AnyConsumer;

const KINDS: [Build; 2] = [
    |client, group| AnyConsumer::Pull(client.pull_consumer(group, "orders").build().expect("valid settings")),
    |client, group| {
        let builder = client.pop_consumer(group, "orders").ignore_other_members();
        AnyConsumer::Pop(builder.build().expect("valid settings"))
    },
];

fn setup() -> (Cluster, Host, Client) {
    let cluster = Cluster::with(1, 0);
    let host = cluster.host();
    let client = host.client().build().expect("valid settings");
    (cluster, host, client)
}

/// Starts `consumer`, and returns when the broker has read one more request with `code`.
async fn run_until(host: &Host, consumer: &AnyConsumer, code: i32) {
    let (before, starting) = (host.seen(code).len(), consumer.clone());
    tokio::spawn(async move { starting.start().await });
    assert!(within(SECOND, || host.seen(code).len() > before).await);
}

async fn shutdown_time(consumer: &AnyConsumer, bound: Duration) -> Duration {
    let began = Instant::now();
    consumer.shutdown(bound).await;
    began.elapsed()
}

/// The number of heartbeats that have named `group`.
fn heartbeats(host: &Host, group: &str) -> usize {
    let quoted = format!("\"{group}\"");
    host.seen(HEARTBEAT).iter().filter(|it| String::from_utf8_lossy(it.body()).contains(&quoted)).count()
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_a_heartbeat_in_flight_within_its_bound() {
    for build in KINDS {
        for (bound, expected) in [(MINUTE, 2_800 * MS..3_100 * MS), (2 * SECOND, 2 * SECOND..2_010 * MS)] {
            let (_cluster, host, client) = setup();
            host.fail(HEARTBEAT, Fault::Delay(3 * SECOND));
            let consumer = build(&client, GROUP);
            run_until(&host, &consumer, HEARTBEAT).await;
            let time = shutdown_time(&consumer, bound).await;
            assert!(expected.contains(&time), "{time:?} of {bound:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_shuts_down_before_its_first_heartbeat_sends_none() {
    for build in KINDS {
        let (_cluster, host, client) = setup();
        host.fail(MEMBERS, Fault::Delay(3 * SECOND));
        let consumer = build(&client, GROUP);
        run_until(&host, &consumer, MEMBERS).await;
        assert!(shutdown_time(&consumer, MINUTE).await < SECOND);
        sleep(MINUTE).await;
        assert_eq!(heartbeats(&host, GROUP), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_successor_registers_although_the_heartbeat_in_flight_lacks_its_group() {
    for build in KINDS {
        let (cluster, host, client) = setup();
        host.fail(MEMBERS, Fault::Delay(2 * SECOND));
        host.fail(HEARTBEAT, Fault::Delay(2 * SECOND));
        let first = build(&client, GROUP);
        run_until(&host, &first, MEMBERS).await;
        first.shutdown(MINUTE).await;
        assert!(within(3 * SECOND, || !host.seen(HEARTBEAT).is_empty()).await);
        host.heal();
        let _second = build(&client, GROUP);
        sleep(3 * SECOND).await;
        assert_eq!((heartbeats(&host, GROUP), cluster.brokers().ids("a").len()), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_neither_for_the_heartbeats_of_others_nor_for_its_unregistration() {
    for build in KINDS {
        let (_cluster, host, client) = setup();
        let other = build(&client, "other");
        host.fail(HEARTBEAT, Fault::Lose);
        run_until(&host, &other, HEARTBEAT).await;
        assert!(shutdown_time(&build(&client, GROUP), MINUTE).await < SECOND);

        let (_cluster, host, client) = setup();
        let consumer = build(&client, GROUP);
        consumer.start().await.unwrap();
        sleep(SECOND).await;
        host.fail(UNREGISTER, Fault::Lose);
        assert!(shutdown_time(&consumer, MINUTE).await < SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_is_unregistered_when_its_last_consumer_has_shut_down() {
    for build in KINDS {
        let (cluster, _host, client) = setup();
        let consumers = [GROUP, GROUP, "other"].map(|group| build(&client, group));
        for consumer in &consumers {
            consumer.start().await.unwrap();
        }
        for (consumer, groups) in consumers.iter().zip([2, 1, 0]) {
            consumer.shutdown(MINUTE).await;
            sleep(SECOND).await;
            assert_eq!(cluster.brokers().ids("a").len(), groups);
        }
    }
}
