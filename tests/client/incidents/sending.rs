//! The incidents of a service that sends ten messages a second.

use std::time::Duration;

use rocketmq_client::{AutoBatch, Client, Message, MessageQueue, Producer};
use rocketmq_transport::test_support::LogSink;
use tokio::{
    task::JoinSet,
    time::{Instant, advance, sleep, sleep_until, timeout},
};
use tracing::Level;

use super::runtime;
use crate::support::{
    group_brokers::{MESSAGE, SendBacks},
    group_network::{ANY, Cluster, Fault, Host},
    network::{MS, ROUTE, SEND},
    values::{HOUR, MINUTE, SECOND},
};

struct Shop {
    cluster: Cluster,
    host: Host,
    client: Client,
    producer: Producer,
    message: Message,
    /// After this time the service drops a send.
    patience: Duration,
}

impl Shop {
    fn new(brokers: &[&str]) -> Self {
        let cluster = Cluster::default();
        for broker in brokers {
            (0..4).for_each(|id| cluster.fill(&MessageQueue::new("orders", *broker, id), 0));
        }
        let host = cluster.distant_host();
        let client = host.client().build().expect("valid settings");
        let producer = client.producer("shop").build().expect("valid settings");
        Self { cluster, host, client, producer, message: message(), patience: HOUR }
    }

    async fn connected(brokers: &[&str]) -> Self {
        let shop = Self::new(brokers);
        assert_eq!(shop.send_for(2 * SECOND).await, 0);
        shop
    }

    /// Whether the message was stored.
    fn send(&self) -> impl Future<Output = bool> + use<> {
        let (producer, message, patience) = (self.producer.clone(), self.message.clone(), self.patience);
        async move { matches!(timeout(patience, producer.send(message)).await, Ok(Ok(_))) }
    }

    /// Returns the number of sends that have failed or were dropped.
    async fn send_for(&self, time: Duration) -> usize {
        let mut sends = JoinSet::new();
        for _ in 0..time.as_millis() / 100 {
            sends.spawn(self.send());
            sleep(100 * MS).await;
        }
        sends.join_all().await.into_iter().filter(|is_stored| !is_stored).count()
    }

    async fn end(self) {
        self.host.heal();
        self.client.shutdown(SECOND).await;
    }
}

fn message() -> Message {
    Message::new("orders", "two apples").with_property(MESSAGE, "0").expect("a valid property")
}

pub(super) fn with_key(key: &str) -> Message {
    message().with_sharding_key(key).expect("a valid key")
}

pub(super) enum Sends {
    First,
    Connected,
}

pub(super) async fn block_the_runtime(sends: Sends) {
    let shop = match sends {
        Sends::First => Shop::new(&["a"]),
        Sends::Connected => Shop::connected(&["a"]).await,
    };
    let sends = JoinSet::from_iter((0..60).map(|_| shop.send()));
    sleep(MS).await;
    advance(3_300 * MS).await;
    assert!(!sends.join_all().await.contains(&true));
    shop.end().await;
}

pub(super) async fn block_before_the_lookup() {
    let shop = Shop::new(&["a"]);
    assert!(!tokio::join!(biased; shop.send(), advance(3_300 * MS)).0);
    shop.end().await;
}

pub(super) fn block_the_other_runtime() {
    let (home, other) = (runtime(), runtime());
    let (shop, now) = home.block_on(async { (Shop::connected(&["a"]).await, Instant::now()) });
    other.block_on(async {
        // Each runtime has a clock of its own.
        sleep_until(now).await;
        // The later sends give way, and then reach a connection in this runtime.
        assert!(shop.send_for(8 * SECOND).await >= 5);
    });
}

pub(super) async fn drop_sends(lost: i32, patience: Duration) {
    let shop = Shop { patience, ..Shop::connected(&["a"]).await };
    shop.host.fail(lost, Fault::Lose);
    assert_eq!(shop.send_for(15 * SECOND).await, 150);
    shop.end().await;
}

pub(super) async fn fail_one_broker(code: i32, fault: Fault) {
    let shop = Shop::connected(&["a", "b"]).await;
    shop.host.path().faulty_broker = Some("b");
    shop.host.fail(code, fault);
    assert_eq!(shop.send_for(15 * SECOND).await, 0);
    shop.end().await;
}

pub(super) async fn store_with_status(status: i32) {
    let shop = Shop::connected(&["a", "b"]).await;
    shop.cluster.brokers().broker_mut("a").send_status = status;
    assert_eq!(shop.send_for(2 * MINUTE).await, 0);
    shop.end().await;
}

pub(super) async fn answer_late(delay: Duration) {
    let shop = Shop::connected(&["a", "b"]).await;
    shop.host.fail(ANY, Fault::DelayResponse(delay));
    assert_eq!(shop.send_for(MINUTE).await, 600);
    shop.end().await;
}

pub(super) async fn send_rarely_to_a_late_broker() {
    let shop = Shop::connected(&["a"]).await;
    shop.host.fail(SEND, Fault::DelayResponse(3_500 * MS));
    for _ in 0..8 {
        assert!(!tokio::join!(shop.send(), sleep(5 * SECOND)).0);
    }
    shop.end().await;
}

/// Sends 1,000 messages with `auto_batch`, and waits for `pause` after every tenth.
pub(super) async fn lose_batches(pause: Duration) {
    let mut shop = Shop::connected(&["a"]).await;
    shop.producer =
        shop.client.producer("batches").auto_batch(AutoBatch::default()).build().expect("valid settings");
    // Without keys, a new producer's batches would fall apart.
    shop.message = shop.message.with_keys(["key"]);
    shop.host.fail(ANY, Fault::Lose);
    let mut sends = JoinSet::new();
    for _ in 0..100 {
        (0..10).for_each(|_| drop(sends.spawn(shop.send())));
        if !pause.is_zero() {
            sleep(pause).await;
        }
    }
    assert!(!sends.join_all().await.contains(&true));
    shop.end().await;
}

pub(super) async fn misspell_the_topic() {
    let shop = Shop { message: Message::new("ordres", "two apples"), ..Shop::new(&["a"]) };
    assert_eq!(shop.send_for(SECOND).await, 10);
    shop.end().await;
}

pub(super) async fn answer_slowly() {
    let shop = Shop::connected(&["a", "b"]).await;
    shop.host.fail(ANY, Fault::DelayResponse(1_200 * MS));
    assert_eq!(shop.send_for(MINUTE).await, 0);
    shop.end().await;
}

pub(super) async fn add_a_queue() {
    let shop = Shop { message: with_key("customer-17"), ..Shop::connected(&["a"]).await };
    shop.cluster.fill(&MessageQueue::new("orders", "a", 4), 0);
    assert_eq!(shop.send_for(35 * SECOND).await, 0);
    shop.end().await;
}

pub(super) async fn drop_packets() {
    let shop = Shop::connected(&["a"]).await;
    shop.host.path().is_partitioned = true;
    shop.host.cut();
    assert_eq!(shop.send_for(10 * SECOND).await, 100);
    shop.end().await;
}

/// Existing connections fall silent, and new ones get no answer.
pub(super) async fn cut_off_the_host() {
    let shop = Shop::connected(&["a", "b"]).await;
    shop.host.path().is_partitioned = true;
    for code in [ANY, ROUTE] {
        shop.host.fail(code, Fault::Lose);
    }
    assert_eq!(shop.send_for(MINUTE).await, 600);
    shop.end().await;
}

pub(super) async fn kill_the_only_broker() {
    let shop = Shop::connected(&["a"]).await;
    shop.host.path().has_stale_routes = true;
    shop.host.fail(SEND, Fault::Lose);
    let sends = JoinSet::from_iter((0..100).map(|_| shop.send()));
    // The connection ends so late that these sends have no time for another attempt.
    sleep(2_990 * MS).await;
    shop.cluster.brokers().stop_master("a");
    assert!(!sends.join_all().await.contains(&true));
    assert_eq!(shop.send_for(3 * SECOND).await, 30);
    shop.end().await;
}

pub(super) async fn close_the_topic(key: Option<&str>) {
    let shop = Shop { message: key.map_or_else(message, with_key), ..Shop::connected(&["a", "b"]).await };
    for broker in ["a", "b"] {
        shop.cluster.brokers().broker_mut(broker).send_backs = SendBacks::ReadOnly;
    }
    sleep(35 * SECOND).await;
    assert_eq!(shop.send_for(10 * SECOND).await, 100);
    shop.end().await;
}

pub(super) async fn unlist_one_broker(key: Option<&str>) {
    let message = key.map_or_else(message, with_key);
    let shop = Shop::new(&["a", "b"]);
    let client = shop.host.client().key_hold(Duration::ZERO).build().expect("valid settings");
    let producer = client.producer("shop").build().expect("valid settings");
    let shop = Shop { client, producer, message, ..shop };
    // The regular lookup falls into the 7 s.
    for (is_unlisted, seconds) in [(false, 28), (true, 7), (false, 40)] {
        shop.cluster.brokers().broker_mut("b").is_unlisted = is_unlisted;
        assert_eq!(shop.send_for(seconds * SECOND).await, 0);
    }
    shop.end().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_that_flaps_gets_one_warning_and_one_line_when_it_has_recovered() {
    for fault in [Fault::Lose, Fault::Refuse(2, "busy")] {
        let shop = Shop::connected(&["a", "b"]).await;
        let log = LogSink::install();
        let counts = || {
            let warnings = log.lines().iter().filter(|line| line.level == Level::WARN).count();
            (warnings, log.with_message("a broker is healthy again").len())
        };
        shop.host.path().faulty_broker = Some("b");
        for outage in 1..=2 {
            for _ in 0..6 {
                shop.host.fail(SEND, fault);
                shop.send_for(10 * SECOND).await;
                shop.host.heal();
                shop.send_for(4 * SECOND).await;
            }
            assert_eq!(counts(), (outage, outage - 1), "{fault:?}");
            shop.send_for(70 * SECOND).await;
            assert_eq!(counts(), (outage, outage), "{fault:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn sends_that_are_dropped_at_a_healthy_broker_or_after_a_stall_get_no_warning() {
    let mut shop = Shop::connected(&["a"]).await;
    let log = LogSink::install();
    for patience in [5 * MS, SECOND].repeat(200) {
        shop.patience = patience;
        shop.send().await;
    }
    let stalled = tokio::spawn(shop.send());
    sleep(MS).await;
    advance(2 * SECOND).await;
    assert!(!stalled.await.unwrap());
    assert!(log.lines().iter().all(|line| line.level > Level::WARN), "{:?}", log.lines());
}
