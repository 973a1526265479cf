//! A broker fails: behind a proxy, with a replica, and with a controller that elects another master.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_client::{Client, Message, Producer, SendReceipt, SendStatus};
use rocketmq_tests::apache::{Cluster, ClusterSpec, Member, wait_for};
use rocketmq_transport::Certainty;
use serde_json::Value;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    pop::basics::{PATIENCE, from_start, send},
    support::{
        applications::{popping, pull_from_start, pulling},
        audit::Audit,
        setup::{BUDGET, RESTART, client, client_at, pair, producer, serving_consumers, start, started},
    },
};

const TOPIC: &str = "failover";

#[tokio::test(flavor = "multi_thread")]
async fn sends_avoid_a_frozen_broker_behind_a_proxy_and_keep_their_connection() {
    let mut cluster = pair().lock().await;
    cluster.create_topic(TOPIC, 1).expect("running brokers");
    let proxy = cluster.start_proxy().unwrap_or_else(|error| panic!("{error}"));
    let audit = Audit::new("behind-proxy");
    let _consumer = pulling(pull_from_start(&client_at(proxy.address()), "behind-proxy", TOPIC), &audit);
    let producer = started(producer(proxy.address()).attempt_timeout(Duration::from_secs(4))).await;
    let send = async || {
        sleep(Duration::from_millis(300)).await;
        let receipt =
            producer.send(Message::new(TOPIC, "body")).await.unwrap_or_else(|error| panic!("{error}"));
        audit.sent([receipt.message_id()]);
        receipt
    };
    let until_stored_at = async |broker| {
        timeout(PATIENCE, async { while send().await.broker() != broker {} })
            .await
            .expect("the broker is used");
    };
    for broker in ["broker-a", "broker-b", "broker-a"] {
        until_stored_at(broker).await;
    }

    cluster.freeze(Member::Broker(0)).expect("a running process");
    let mut receipts = Vec::new();
    for _ in 0..50 {
        receipts.push(send().await);
    }
    cluster.thaw(Member::Broker(0)).expect("a frozen process");
    let attempts = || receipts.iter().flat_map(SendReceipt::attempts);
    // The first one finds out, unless a probe does.
    let tries = attempts().filter(|attempt| attempt.broker() == "broker-a").count();
    let moved =
        attempts().filter(|attempt| attempt.generation() != receipts[0].attempts()[0].generation()).count();
    assert!(tries <= 1 && moved == 0, "{tries} attempts at the frozen broker, {moved} on other connections");
    until_stored_at("broker-a").await;
    audit.assert_complete(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_consumers_read_the_replica_while_the_master_is_down_and_all_go_on_when_it_is_back() {
    let mut cluster = master_and_replica();
    cluster.create_topic(TOPIC, 2).expect("running brokers");
    let before = client(&cluster);
    let [running, popped, new, resumed] = ["running", "popped", "new", "resumed"].map(Audit::new);
    let _popped = popping(from_start(&before, "popped", TOPIC).invisible_time(BUDGET), &popped);
    let first = send_ten(&before).await;
    commit_ten(&before, "resumed").await;
    commit_ten_at_replica(&cluster, "resumed");
    // It is paused from its tenth message until the master is down.
    let behind = pull_from_start(&before, "running", TOPIC).build().unwrap();
    let receive = async || {
        while running.undelivered() > 0 {
            let message = timeout(RESTART, behind.receive()).await.expect("a message in time").unwrap();
            running.handled([message.message_id()]);
            message.ack();
        }
    };
    running.sent(&first);
    receive().await;
    let queues = before.offsets().timeout(BUDGET).queues(TOPIC).await.unwrap();
    behind.pause(queues.clone());
    let second = send_ten(&before).await;
    wait_for_replica(&cluster);
    new.sent(&first);
    popped.sent(&first);
    let all = [&running, &popped, &new, &resumed];
    all.iter().for_each(|audit| audit.sent(&second));

    cluster.kill(Member::Broker(0)).expect("a running process");
    behind.resume(queues);
    receive().await;
    let during = client(&cluster);
    let _new = pulling(pull_from_start(&during, "new", TOPIC), &new);
    let _resumed = pulling(during.pull_consumer("resumed", TOPIC), &resumed);
    for audit in [&new, &resumed] {
        audit.assert_complete(&cluster).await;
    }
    assert_eq!(resumed.unexpected(), 0, "it begins at its committed offsets");
    let error =
        during.producer("apache-suite").build().unwrap().send(Message::new(TOPIC, "body")).await.unwrap_err();
    assert_eq!(error.certainty(), Certainty::NotSent, "{error}");

    cluster.restart(Member::Broker(0)).unwrap_or_else(|error| panic!("{error}"));
    cluster.wait_for_index().expect("running brokers");
    let third = send_ten(&before).await;
    all.iter().for_each(|audit| audit.sent(&third));
    receive().await;
    for audit in all {
        audit.assert_complete(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_and_both_consumers_follow_the_master_that_a_controller_elects() {
    let broker = serving_consumers("broker-a").with("allAckInSyncStateSet", "true");
    let mut cluster =
        start(ClusterSpec { has_controller: true, brokers: vec![broker; 2], ..ClusterSpec::default() });
    let master = cluster.wait_until_in_sync("broker-a").unwrap_or_else(|error| panic!("{error}"));
    cluster.create_topic(TOPIC, 4).expect("running brokers");
    let client = client(&cluster);
    let audits = ["pulled", "popped"].map(Audit::new);
    let _pulled = pulling(pull_from_start(&client, "pulled", TOPIC), &audits[0]);
    let _popped = popping(from_start(&client, "popped", TOPIC).invisible_time(BUDGET), &audits[1]);
    let first = send_ten(&client).await;
    for audit in &audits {
        audit.sent(&first);
        audit.assert_complete(&cluster).await;
    }

    let (producer, stored) = (started(producer(cluster.namesrv())).await, Arc::new(AtomicUsize::new(0)));
    let mut senders: JoinSet<_> =
        (0..4).map(|_| keep_sending(producer.clone(), audits.clone(), stored.clone())).collect();
    let wait_for_sends = || {
        stored.store(0, Relaxed);
        let check = || if stored.load(Relaxed) >= 200 { Ok(()) } else { Err(format!("{stored:?}")) };
        wait_for("200 sends", RESTART, check).unwrap_or_else(|error| panic!("{error}"));
    };
    wait_for_sends();
    cluster.kill(Member::Broker(master)).expect("a running process");
    wait_for_sends();
    senders.shutdown().await;
    for audit in &audits {
        audit.assert_complete(&cluster).await;
    }
}

/// Sends for ever. Errors, and receipts which say that the replica does not have the message, promise
/// nothing.
async fn keep_sending(producer: Producer, audits: [Audit; 2], stored: Arc<AtomicUsize>) {
    loop {
        if let Ok(receipt) = producer.send(Message::new(TOPIC, "body")).await
            && receipt.status() == SendStatus::Stored
        {
            audits.iter().for_each(|audit| audit.sent([receipt.message_id()]));
            stored.fetch_add(1, Relaxed);
        }
        sleep(Duration::from_millis(20)).await;
    }
}

async fn send_ten(client: &Client) -> BTreeSet<String> {
    send(client, vec![Message::new(TOPIC, "body"); 10]).await
}

/// Receives and commits ten messages as `group`.
async fn commit_ten(client: &Client, group: &str) {
    let consumer = pull_from_start(client, group, TOPIC).build().expect("the settings are valid");
    for _ in 0..10 {
        timeout(PATIENCE, consumer.receive())
            .await
            .expect("a message in time")
            .expect("a running broker")
            .ack();
    }
    assert_eq!(consumer.shutdown(BUDGET).await.uncommitted, 0);
}

/// A replica of version 5.5.0 cannot parse the offsets of a master that has served a pull, so it does not
/// copy them.
fn commit_ten_at_replica(cluster: &Cluster, group: &str) {
    cluster.create_group(group).expect("running brokers");
    for queue in ["0", "1"] {
        let fields = [("consumerGroup", group), ("topic", TOPIC), ("queueId", queue), ("commitOffset", "5")];
        cluster.request(1, UPDATE_CONSUMER_OFFSET, &fields, "").expect("a running replica");
    }
}

pub(crate) fn master_and_replica() -> Cluster {
    let master = serving_consumers("broker-a").with("slaveReadEnable", "true");
    let replica = master.clone().with("brokerId", "1").with("brokerRole", "SLAVE");
    start(ClusterSpec { brokers: vec![master, replica], ..ClusterSpec::default() })
}

/// Waits until the replica has the messages that the master has now.
pub(crate) fn wait_for_replica(cluster: &Cluster) {
    let ask = |broker, code| cluster.request(broker, code, &[], "").expect("a running broker");
    let end_of_log = |broker| {
        let info: Value = serde_json::from_str(&ask(broker, GET_BROKER_RUNTIME_INFO)).expect("it is JSON");
        info["table"]["commitLogMaxOffset"]
            .as_str()
            .and_then(|end| end.parse::<u64>().ok())
            .expect("a number")
    };
    let end = end_of_log(0);
    let check =
        || if end_of_log(1) >= end { Ok(()) } else { Err(format!("{} of {end} bytes", end_of_log(1))) };
    wait_for("copy at the replica", RESTART, check).unwrap_or_else(|error| panic!("{error}"));
}

const GET_BROKER_RUNTIME_INFO: i32 = 28;
const UPDATE_CONSUMER_OFFSET: i32 = 15;
