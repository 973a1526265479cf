//! The incidents of a service that receives from two brokers, with two queues each.

use std::{future::pending, io, time::Duration};

use rocketmq_client::{
    Bottleneck, Client, HandlerError, MessageFilter, MessageQueue, QueuePosition, ReceivedMessage,
    StartPosition,
};
use rocketmq_tests::any_consumer::AnyConsumer;
use rocketmq_transport::test_support::LogSink;
use tokio::time::sleep;

use super::{MEMBER, ORDERED, sending::with_key};
use crate::support::{
    group_brokers::{PullResponses, SendBacks},
    group_network::{ANY, Cluster, Fault, GROUP, Host, Order, member, receive, started, within},
    network::{MS, PULL},
    values::{HOUR, MINUTE, SECOND, count, queue},
};

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Member(Order),
    Pull,
    Pop,
}

struct Billing {
    host: Host,
    client: Client,
    consumer: AnyConsumer,
}

impl Billing {
    fn start<F>(
        cluster: &Cluster,
        kind: Kind,
        handler: impl Fn(ReceivedMessage) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let host = cluster.distant_host();
        host.path().keeps_no_history = true;
        let client = host.client().build().expect("valid settings");
        let earliest = QueuePosition::Earliest;
        let consumer = match kind {
            Kind::Member(order) => order.of(member(&client).start(earliest)).build().map(AnyConsumer::Group),
            Kind::Pull => {
                client.pull_consumer(GROUP, "orders").start(earliest).build().map(AnyConsumer::Pull)
            }
            Kind::Pop => client
                .pop_consumer(GROUP, "orders")
                .start(StartPosition::Earliest)
                .build()
                .map(AnyConsumer::Pop),
        };
        let consumer = consumer.expect("valid settings");
        // One type for all handlers, so that the consumers are compiled once.
        let handler: Handler = Box::new(move |message| Box::pin(handler(message)));
        drop(match &consumer {
            AnyConsumer::Group(consumer) => consumer.spawn(count(8), handler),
            AnyConsumer::Pull(consumer) => consumer.spawn(count(8), handler),
            AnyConsumer::Pop(consumer) => consumer.spawn(count(8), handler),
        });
        Self { host, client, consumer }
    }

    /// Checks that the consumer has neither forgotten the messages of broker b, nor counts them twice.
    fn assert_misses_b(&self) {
        let load = self.consumer.status().load;
        assert_eq!(load.bottleneck, Bottleneck::Broker, "{load:?}");
        assert!(matches!(load.lag, Some(500..=3_000)), "{load:?}");
        assert!(load.to_string().contains("b has left the route of orders"), "{load}");
    }
}

type Handler = Box<
    dyn Fn(ReceivedMessage) -> futures_util::future::BoxFuture<'static, Result<(), HandlerError>>
        + Send
        + Sync,
>;

fn queues() -> [MessageQueue; 4] {
    [("a", 0), ("a", 1), ("b", 0), ("b", 1)].map(|(broker, id)| MessageQueue::new("orders", broker, id))
}

/// Only broker b has a backlog.
fn cluster(backlog: usize) -> Cluster {
    let cluster = Cluster::default();
    cluster.brokers().responses = PullResponses::Apache;
    cluster.brokers().allows_skips = true;
    for queue in queues() {
        cluster.fill(&queue, if queue.broker() == "b" { backlog / 2 } else { 0 });
    }
    cluster
}

async fn fill_for(cluster: &Cluster, time: Duration) {
    for _ in 0..time.as_secs() {
        queues().iter().for_each(|queue| cluster.fill(queue, 2));
        sleep(SECOND).await;
    }
}

async fn work(_: ReceivedMessage) -> Result<(), HandlerError> {
    sleep(100 * MS).await;
    Ok(())
}

fn kill_b(cluster: &Cluster) {
    cluster.brokers().stop_master("b");
    cluster.brokers().broker_mut("b").is_unlisted = true;
}

pub(super) async fn kill_a_broker(kind: Kind) {
    let cluster = cluster(3_000);
    let billing = Billing::start(&cluster, kind, work);
    sleep(5 * SECOND).await;
    kill_b(&cluster);
    for _ in 0..4 {
        sleep(50 * SECOND).await;
        billing.assert_misses_b();
    }
    cluster.brokers().restart_master("b");
    assert!(within(3 * MINUTE, || billing.consumer.status().load.bottleneck == Bottleneck::Nothing).await);
}

/// The member loses its locks, and so its queues, long before the name server gives the broker up.
pub(super) async fn lose_a_silent_broker() {
    let cluster = cluster(3_000);
    let billing = Billing::start(&cluster, ORDERED, work);
    sleep(5 * SECOND).await;
    billing.host.path().faulty_broker = Some("b");
    billing.host.fail(ANY, Fault::Lose);
    sleep(2 * MINUTE).await;
    cluster.brokers().broker_mut("b").is_unlisted = true;
    sleep(2 * MINUTE).await;
    billing.assert_misses_b();
}

pub(super) async fn unlist_a_broker() {
    let cluster = cluster(3_000);
    let billing = Billing::start(&cluster, ORDERED, work);
    sleep(5 * SECOND).await;
    cluster.brokers().broker_mut("b").is_unlisted = true;
    sleep(90 * SECOND).await;
    billing.assert_misses_b();
}

pub(super) async fn drain_a_broker() {
    let cluster = cluster(100);
    let billing = Billing::start(&cluster, MEMBER, work);
    cluster.brokers().broker_mut("b").send_backs = SendBacks::ReadOnly;
    sleep(10 * SECOND).await;
    cluster.brokers().broker_mut("b").is_unlisted = true;
    sleep(MINUTE).await;
    kill_b(&cluster);
    sleep(MINUTE).await;
    assert_eq!(billing.consumer.status().load.bottleneck, Bottleneck::Nothing);
}

pub(super) async fn hang_all(kind: Kind) {
    let cluster = cluster(0);
    let _billing = Billing::start(&cluster, kind, |message| async move {
        if message.queue_offset() < 20 { work(message).await } else { pending().await }
    });
    fill_for(&cluster, 3 * MINUTE).await;
}

pub(super) async fn hang_one(kind: Kind) {
    let cluster = cluster(0);
    let _billing = Billing::start(&cluster, kind, |message| async move {
        let hangs = (message.queue(), message.queue_offset()) == (&queue(0), 8);
        if hangs { pending().await } else { work(message).await }
    });
    fill_for(&cluster, 3 * MINUTE).await;
}

pub(super) async fn make_dead_letters() {
    let cluster = cluster(0);
    let billing = Billing::start(&cluster, MEMBER, |message| async move {
        let is_bad = message.queue_offset() % 5 < 2;
        if is_bad { Err(HandlerError::dead_letter(io::Error::other("no such customer"))) } else { Ok(()) }
    });
    fill_for(&cluster, 40 * SECOND).await;
    let load = billing.consumer.status().load;
    assert!(load.to_string().contains("attempts have failed"), "{load}");
    billing.client.shutdown(SECOND).await;
}

pub(super) async fn fail_in_two_groups() {
    let cluster = cluster(0);
    cluster.brokers().delays_copies = true;
    cluster.fill(&queue(0), 1);
    let billing = Billing::start(&cluster, MEMBER, |_| async { Err(io::Error::other("no stock").into()) });
    sleep(2 * SECOND).await;
    cluster.fill(&MessageQueue::new("parcels", "a", 0), 2_000);
    let shipping = billing.client.group_consumer("shipping").subscribe("parcels", MessageFilter::All);
    let shipping = shipping.start(QueuePosition::Earliest).build().expect("valid settings");
    drop(shipping.spawn(count(8), async |message: ReceivedMessage| {
        Err(format!("order {} has failed: the database is down", message.queue_offset()))
    }));
    sleep(5 * SECOND).await;
    billing.client.shutdown(SECOND).await;
}

pub(super) async fn change_the_key() {
    let cluster = cluster(100);
    let billing = Billing::start(&cluster, MEMBER, work);
    let producer = billing.client.producer("shop").build().expect("valid settings");
    fill_for(&cluster, 5 * SECOND).await;
    billing.host.fail(ANY, Fault::Refuse(16, "check signature failed."));
    for key in 0..120 {
        producer.send(with_key(&key.to_string())).await.expect_err("a wrong key");
        fill_for(&cluster, SECOND).await;
    }
    billing.client.shutdown(SECOND).await;
}

pub(super) async fn lack_the_group(kind: Kind) {
    let cluster = cluster(100);
    for broker in ["a", "b"] {
        cluster.brokers().broker_mut(broker).lacks_group = true;
    }
    let billing = Billing::start(&cluster, kind, work);
    sleep(MINUTE).await;
    billing.client.shutdown(SECOND).await;
}

pub(super) async fn forward_to_a_frozen_broker() {
    let [source, destination] = [0, 0].map(cluster);
    source.brokers().delays_copies = true;
    let host = destination.distant_host();
    let client = host.client().build().expect("valid settings");
    let producer = client.producer("shop").build().expect("valid settings");
    let billing = Billing::start(&source, MEMBER, move |_| {
        let producer = producer.clone();
        async move { Ok(producer.send(with_key("customer-17")).await.map(drop)?) }
    });
    fill_for(&source, 5 * SECOND).await;
    host.fail(ANY, Fault::Lose);
    fill_for(&source, 2 * MINUTE).await;
    billing.client.shutdown(10 * SECOND).await;
    client.shutdown(SECOND).await;
}

pub(super) async fn start_without_brokers() {
    let cluster = Cluster::with(1, 1);
    cluster.brokers().stop_master("a");
    cluster.brokers().broker_mut("a").is_unlisted = true;
    let billing = Billing::start(&cluster, MEMBER, work);
    sleep(MINUTE).await;
    billing.client.shutdown(SECOND).await;
}

pub(super) async fn refuse_pulls(status: i32, remark: &'static str) {
    let billing = Billing::start(&cluster(0), MEMBER, work);
    billing.host.fail(PULL, Fault::Refuse(status, remark));
    sleep(30 * SECOND).await;
    billing.client.shutdown(SECOND).await;
}

/// A member acks a message of queue 1 after `fault`, and shuts down with plenty of time.
pub(super) async fn fail_the_last_commit(fault: impl FnOnce(&Cluster, &Host)) {
    let cluster = Cluster::with(2, 0);
    cluster.fill(&queue(1), 1);
    let host = cluster.host();
    let consumer = started(host.member()).await;
    let delivery = receive(&consumer).await;
    fault(&cluster, &host);
    sleep(5 * SECOND).await;
    delivery.ack();
    consumer.shutdown(MINUTE).await;
}

pub(super) async fn work_and_rest() {
    let cluster = cluster(100);
    let billing = Billing::start(&cluster, MEMBER, work);
    let producer = billing.client.producer("shop").build().expect("valid settings");
    for rest in [HOUR, SECOND] {
        for key in 0..300 {
            producer.send(with_key(&key.to_string())).await.expect("running brokers");
            sleep(200 * MS).await;
        }
        sleep(rest).await;
    }
    billing.client.shutdown(10 * SECOND).await;
}

pub(super) async fn deploy() {
    let cluster = cluster(1_000);
    let start = || Billing::start(&cluster, MEMBER, work);
    let replace = async {
        let mut new = Vec::new();
        for old in [start(), start()] {
            sleep(3 * SECOND).await;
            new.push(start());
            sleep(3 * SECOND).await;
            old.client.shutdown(10 * SECOND).await;
        }
        new
    };
    for billing in tokio::join!(replace, fill_for(&cluster, MINUTE)).0 {
        billing.client.shutdown(10 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_that_is_killed_right_after_its_last_message_was_processed_is_not_missed() {
    for kind in [MEMBER, ORDERED, Kind::Pull, Kind::Pop] {
        let (log, cluster) = (LogSink::install(), cluster(40));
        let billing = Billing::start(&cluster, kind, work);
        sleep(6 * SECOND).await;
        kill_b(&cluster);
        sleep(2 * MINUTE).await;
        assert_eq!(billing.consumer.status().load.bottleneck, Bottleneck::Nothing, "{kind:?}");
        assert!(!format!("{:?}", log.lines()).contains("has left the route"), "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_ordered_message_that_keeps_failing_gets_a_few_lines_that_count_each_attempt() {
    let (log, cluster) = (LogSink::install(), Cluster::with(1, 1));
    let billing = Billing::start(&cluster, ORDERED, |_| async { Err(io::Error::other("no stock").into()) });
    sleep(5 * MINUTE).await;
    billing.client.shutdown(SECOND).await;
    let lines = log.with_message("the handler has failed");
    let counted: u32 =
        lines.iter().map(|line| line.fields.get("folded").map_or(1, |it| it.parse().unwrap())).sum();
    assert!(lines.len() <= 16 && counted >= 290, "{} lines for {counted} attempts", lines.len());
    assert_eq!(lines.last().unwrap().fields["attempt"], counted.to_string());
}
