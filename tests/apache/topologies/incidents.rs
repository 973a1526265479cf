//! What the log and `rmq` say about a broker whose faults fail no call. One thread runs each test, so that
//! its log has only its own lines.

use std::{num::NonZeroUsize, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use rocketmq_client::{
    ConsumerLoad, GroupConsumer, HandlerError, Message, MessageFilter, MessageQueue, QueuePosition,
    ReceivedMessage, SendOptions,
};
use rocketmq_tests::{
    apache::{BrokerSpec, Cluster, ClusterSpec, Member},
    log_text::{LogText, explain_json},
};
use rocketmq_transport::{
    CallOptions, Code, Fields, Header, Request, RequestDeadline, Transport, TransportConfig,
};
use serde_json::json;
use tokio::time::{Instant, sleep};
use tracing::subscriber::DefaultGuard;

use crate::support::{
    rmq,
    setup::{BUDGET, RESTART, UPDATE_BROKER_CONFIG, client, producer, start, started},
};

#[tokio::test]
async fn the_faulty_one_of_two_brokers_is_named_at_version_four() {
    assert_broker_is_named("4.9.7", "answered 14", "SlaveNotAvailable").await;
}

#[cfg(feature = "slow")]
#[tokio::test]
async fn the_faulty_one_of_two_brokers_is_named_at_version_five() {
    assert_broker_is_named("5.5.0", "answered 2", "FlushSlaveTimeout").await;
}

/// A broker that takes itself for a replica gives the `refusal` of a full disk at version 4, and of a busy
/// broker at version 5.
async fn assert_broker_is_named(version: &str, refusal: &str, status: &str) {
    // The answer to a transaction check would be recorded like the rollback that the test waits for.
    let never_checking = |name| BrokerSpec::new(name).with("transactionCheckInterval", "3600000");
    let brokers = ["broker-a", "broker-b"].map(never_checking).into();
    let mut cluster = start(ClusterSpec { version: version.to_owned(), brokers, ..ClusterSpec::default() });
    cluster.create_topic("orders", 2).expect("running brokers");
    // The first sends of a new broker are slow.
    log_of_sends(&cluster).await;

    configure(&cluster, "brokerRole=SLAVE");
    assert_first(&log_of_sends(&cluster).await, "broker_unhealthy", refusal);

    configure(&cluster, "brokerRole=SYNC_MASTER\ntotalReplicas=2\ninSyncReplicas=2\nslaveTimeout=100");
    assert_first(&log_of_sends(&cluster).await, "broker_not_replicating", status);
    assert_no_send_succeeds_without_a_replica(&cluster).await;
    let line = "produce -t orders --queue broker-b:0 --count 3";
    let stopped = ["the master has the message", "0 of 1 messages stored", "2 more messages were not sent"];
    assert_prints(&cluster, line, 1, &stopped).await;
    let unreplicated = format!("3 of them not replicated ({status})");
    assert_prints(&cluster, &format!("{line} --accept-not-durable"), 0, &[&unreplicated]).await;
    assert_prints(&cluster, "doctor -t orders", 1, &["no-replica", "findings: 1"]).await;
    if status == "FlushSlaveTimeout" {
        assert_only_a_longer_timeout_shows_the_status(&cluster).await;
    }
    configure(&cluster, "brokerRole=ASYNC_MASTER\ntotalReplicas=1\ninSyncReplicas=1");

    cluster.freeze(FAULTY).expect("a running process");
    let log = log_of_sends(&cluster).await;
    cluster.thaw(FAULTY).expect("a frozen process");
    let (_, summary) = explain_json(&log);
    // A heartbeat may have failed, too.
    assert_eq!(summary["findings"][0]["party"], "broker", "{summary}");
    let warning = &summary["warnings"][0];
    assert_eq!([&warning["broker"], &warning["cause"]], ["broker-b", "unresponsive"], "{summary}");
    assert!(warning["sample"].to_string().contains("AwaitingResponse"), "{summary}");

    assert_backlog_is_missed(&mut cluster).await;
}

/// By default, the master waits for its replica as long as the producer waits for the master.
async fn assert_only_a_longer_timeout_shows_the_status(cluster: &Cluster) {
    configure(cluster, "slaveTimeout=3000");
    let line = format!("produce -t orders --queue broker-b:0 --count 1 -n {}", cluster.namesrv());
    let (code, words) = rmq::words(&line).await;
    assert!(code == Some(1) && words.contains("RMQ-T01"), "{words}");
    let (code, words) = rmq::words(&format!("{line} --timeout 10s")).await;
    assert!(code == Some(1) && words.contains("FlushSlaveTimeout"), "{words}");
}

async fn assert_no_send_succeeds_without_a_replica(cluster: &Cluster) {
    let plain = started(producer(cluster.namesrv())).await;
    for _ in 0..20 {
        let sent = plain.send(Message::new("orders", "sent")).await.expect("a healthy broker");
        let submitted = plain.submit(Message::new("orders", "submitted")).await.expect("a route");
        let submitted = submitted.await.expect("a healthy broker");
        assert_eq!([sent.broker(), submitted.broker()], ["broker-a"; 2]);
    }

    let transactional = started(producer(cluster.namesrv())).await;
    for _ in 0..4 {
        let begun = transactional.begin_transaction(Message::new("orders", "half"), SendOptions::default());
        let transaction = begun.await.expect("a healthy broker");
        assert_eq!(transaction.receipt().broker(), "broker-a");
        transaction.commit().await.expect("a healthy broker");
    }
    let transport = Transport::builder(TransportConfig::default()).build().expect("the settings are valid");
    let (broker, deadline) = (cluster.brokers()[1].into(), RequestDeadline::after(BUDGET));
    loop {
        let request = Request { code: GET_MAX_OFFSET, header: &DecisionQueue, body: Bytes::new() };
        let asked = transport.call(&broker, request, CallOptions::from(deadline)).await;
        if asked.expect("a rollback in time").response.field("offset").is_some_and(|offset| offset != "0") {
            return;
        }
        sleep(Duration::from_millis(200)).await;
    }
}

/// Names the queue in which a broker records each commit and rollback that it has carried out.
struct DecisionQueue;

impl Header for DecisionQueue {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", "RMQ_SYS_TRANS_OP_HALF_TOPIC");
        fields.int("queueId", 0);
    }
}

/// Of two groups, one has read all messages when the broker dies.
async fn assert_backlog_is_missed(cluster: &mut Cluster) {
    cluster.create_topic("parcels", 1).expect("running brokers");
    let mut options = SendOptions::default();
    options.queue = Some(MessageQueue::new("parcels", "broker-b", 0));
    let backlog = vec![Message::new("parcels", "row"); 3_000];
    started(producer(cluster.namesrv())).await.send_batch(&backlog, options).await.expect("a running broker");
    let (log, _logging) = logging();
    let behind = running(cluster, "behind", Duration::from_millis(200));
    let drained = running(cluster, "drained", Duration::ZERO);
    until(&behind, |load| load.lag > Some(1_000)).await;
    until(&drained, |load| load.lag == Some(0) && load.period > Duration::from_secs(5)).await;

    cluster.kill(FAULTY).expect("a running process");
    until(&behind, |load| load.bottleneck.as_str() == "broker" && !load.missing_brokers.is_empty()).await;
    assert_first(&log.text(), "broker_left_with_backlog", "group=behind");
    let left = "broker-b has left the route of parcels with";
    let described = [left, "total lag: at least 0", "remedy for broker: Start that broker"];
    assert_prints(cluster, "group describe -g behind", 0, &described).await;
    assert_prints(cluster, "doctor -g behind --watch 3", 1, &["missing-broker", left, "#1 is "]).await;
    assert_prints(cluster, "doctor -g drained", 0, &[]).await;
}

fn running(cluster: &Cluster, group: &str, time: Duration) -> GroupConsumer {
    let member = client(cluster).group_consumer(group).subscribe("parcels", MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).build().expect("the settings are valid");
    drop(member.spawn(NonZeroUsize::MIN, move |_: ReceivedMessage| async move {
        if !time.is_zero() {
            sleep(time).await;
        }
        Ok::<_, HandlerError>(())
    }));
    member
}

async fn until(member: &GroupConsumer, is_reached: impl Fn(&ConsumerLoad) -> bool) {
    let began = Instant::now();
    while !is_reached(&member.status().load) {
        assert!(began.elapsed() < RESTART, "{:?}", member.status());
        sleep(Duration::from_millis(200)).await;
    }
}

fn configure(cluster: &Cluster, settings: &str) {
    cluster.request(1, UPDATE_BROKER_CONFIG, &[], settings).expect("a running broker");
}

/// The log of a new producer that sends to each queue, and whose sends all succeed.
async fn log_of_sends(cluster: &Cluster) -> String {
    let (log, _logging) = logging();
    let producer = started(producer(cluster.namesrv())).await;
    let sends = (0..4).map(|_| producer.send(Message::new("orders", "two apples")));
    try_join_all(sends).await.unwrap_or_else(|error| panic!("{error}"));
    log.text()
}

fn logging() -> (LogText, DefaultGuard) {
    let log = LogText::default();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(log.clone()).finish();
    (log, tracing::subscriber::set_default(subscriber))
}

fn assert_first(log: &str, finding: &str, part: &str) {
    let (_, summary) = explain_json(log);
    let first = &summary["findings"][0];
    let found = json!([first["party"], first["broker"], first["finding"]]);
    assert_eq!(found, json!(["broker", "broker-b", finding]), "{log}");
    assert!(summary["warnings"][0]["sample"].to_string().contains(part), "{log}");
}

async fn assert_prints(cluster: &Cluster, line: &str, code: i32, parts: &[&str]) {
    let line = format!("{line} -n {} --timeout {}s", cluster.namesrv(), BUDGET.as_secs());
    let (ended, words) = rmq::words(&line).await;
    assert!(ended == Some(code) && parts.iter().all(|part| words.contains(part)), "{line}: {ended:?}");
}

const FAULTY: Member = Member::Broker(1);
const GET_MAX_OFFSET: Code = Code(30);
