//! A broker that keeps the state of POP in RocksDB. There each pull of a group moves the position of its
//! `PopConsumer`.

use std::{
    collections::BTreeSet,
    sync::{Mutex, OnceLock},
    time::Duration,
};

use rocketmq_client::{Client, MessageFilter, QueuePosition};
use rocketmq_tests::{any_consumer::AnyConsumer, apache::Cluster};
use serde_json::{Value, json};
use tokio::{
    process::Command,
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    consumers::conflicts::{conflict, run},
    group::{
        java_member::java_member,
        settings::{eventually, next, started},
    },
    pop::basics::PATIENCE,
    support::{
        consumer_cases::{Case, Kind, cases, for_all},
        relay::relayed_client,
        rmq,
        setup::{BUDGET, cluster_of, serving_consumers},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_reaches_its_broker_late_gets_what_was_sent_since_its_start() {
    let case = case("late");
    let (is_open, opened) = watch::channel(false);
    let (codes, seen) = watch::channel(BTreeSet::new());
    let client = relayed_client(cluster(), move |header: Value| {
        let mut opened = opened.clone();
        codes.send_modify(|codes| _ = codes.insert(header["code"].as_i64()));
        async move {
            drop(opened.wait_for(|is_open| *is_open).await);
            header
        }
    });
    let consumer = case.at_latest(&client);
    // A start that has taken more than 5 s searches for the end that each queue had when the start began.
    let (started, sent) = tokio::join!(timeout(Duration::from_secs(6), consumer.start()), async {
        sleep(Duration::from_secs(1)).await;
        case.send(10).await
    });
    assert!(!matches!(started, Ok(Ok(()))));
    is_open.send_replace(true);
    case.receive_all(&consumer, &sent).await;
    assert!(!seen.borrow().contains(&Some(PULL_MESSAGE)), "the look at the queues was a pull");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_gets_all_that_a_member_of_its_group_has_pulled_and_not_processed() {
    // Without the `GET` permission, a consumer cannot query its group's pull position.
    let refuse_statistics = async |mut header: Value| {
        if header["code"] == GET_CONSUME_STATS {
            header["code"] = UNKNOWN_REQUEST.into();
        }
        header
    };
    for_all([("follows", 3, true), ("follows-blindly", 3, false), ("follows-at-0", 0, true)], async |it| {
        let (name, processed, may_ask) = it;
        let case = case(name);
        let mut left = case.send(25).await;
        let member = case.client().group_consumer(&*case.name).subscribe(&*case.name, MessageFilter::All);
        let member = member.start(QueuePosition::Earliest).build().unwrap();
        for _ in 0..processed {
            let delivery = next(&member).await;
            left.remove(delivery.message_id());
            delivery.ack();
        }
        next(&member).await.release();
        member.shutdown(BUDGET).await;
        let client: Client =
            if may_ask { case.client() } else { relayed_client(cluster(), refuse_statistics) };
        assert_eq!(case.receive_all(&case.consumer(&client), &left).await, 0, "{name}: repeated");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rmq_takes_nothing_from_a_running_group_while_it_does_not_ack() {
    let case = case("looked-at");
    // The consumer has started, but requests no messages until the first `receive`.
    let consumer = case.started(case.consumer(&case.client())).await;
    let (sent, name) = (case.send(5).await, &case.name);
    let committed = case.committed().await;
    for options in ["--count 10", "--filter other --idle-timeout 1"] {
        let line = format!("consume -t {name} -g {name} --mode pull --ack none {options}");
        let mut command = Command::from(rmq::command());
        command.args(line.split(' ')).args(["--namesrv", &cluster().namesrv().to_string()]);
        let ended = timeout(PATIENCE, command.kill_on_drop(true).output()).await.unwrap().unwrap();
        assert!(ended.status.success(), "{ended:?}");
        assert_eq!(case.committed().await, committed, "{options}");
    }
    case.receive_all(&consumer, &sent).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_change_to_pop_loses_neither_the_buffer_of_a_member_nor_its_held_pulls() {
    let case = case("rolling");
    let member = case.client().group_consumer(&*case.name).subscribe(&*case.name, MessageFilter::All);
    let member = started(member.start(QueuePosition::Earliest).poll_time(Duration::from_secs(3))).await;
    let consumer = case.started(case.consumer(&case.client())).await;
    // The member buffers these messages, and processes none.
    let mut sent = case.send(20).await;
    next(&member).await.release();
    let handled = run(&consumer);
    sleep(Duration::from_secs(2)).await;
    let (reason, status) = (conflict(&consumer), consumer.status());
    member.shutdown(BUDGET).await;
    sent.extend(case.send(3).await);
    all_handled(&handled, &sent).await;
    assert!(
        reason.is_some_and(|reason| reason.contains(member.member_id())) && status.is_ready(),
        "{status:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[cfg(feature = "slow")]
async fn a_rolling_change_to_pop_loses_nothing_that_java_has_pulled() {
    let case = case("after-java");
    let mut java = java_member(cluster(), &case.name, &[&case.name, "*"]);
    let consumer = case.started(case.consumer(&case.client())).await;
    let stuck = (0..20).map(|_| rocketmq_client::Message::new(&*case.name, "stuck"));
    let mut sent = crate::pop::basics::send(&case.client(), stuck).await;
    sleep(Duration::from_secs(2)).await;
    let handled = run(&consumer);
    sleep(Duration::from_secs(2)).await;
    let reason = conflict(&consumer);
    java.kill().unwrap();
    sent.extend(case.send(3).await);
    // Java does not report how long its pulls are held.
    sleep(Duration::from_secs(30)).await;
    all_handled(&handled, &sent).await;
    assert!(reason.is_some_and(|reason| reason.contains("0.0.0.0@")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_waits_for_java_only_in_the_topic_that_java_pulls() {
    let [popped, pulled] = ["java-pops", "java-pulls"].map(case);
    let group = "java-by-broker";
    let mode = json!({ "topic": popped.name, "consumerGroup": group, "mode": "POP", "popShareQueueNum": 0 });
    cluster().request(0, 401, &[], &mode.to_string()).unwrap();
    let _java = java_member(cluster(), group, &[&pulled.name, "*", &popped.name, "*"]);
    let [reading, waiting] = [&popped, &pulled].map(|case| {
        let builder = case.client().pop_consumer(group, &*case.name).poll_time(Duration::from_secs(1));
        AnyConsumer::Pop(builder.build().unwrap())
    });
    let (handled, _) = (run(&reading), run(&waiting));
    eventually(|| conflict(&waiting).ok_or("no conflict")).await;
    let receive = async {
        while handled.lock().unwrap().is_empty() {
            popped.send(5).await;
        }
    };
    timeout(PATIENCE, receive).await.expect("a message beside Java's POP member");
    assert_eq!(conflict(&reading), None);
}

async fn all_handled(handled: &Mutex<BTreeSet<String>>, sent: &BTreeSet<String>) {
    eventually(|| match sent.difference(&handled.lock().expect("no holder panics")).count() {
        0 => Ok(()),
        missing => Err(format!("{missing} of {} are missing", sent.len())),
    })
    .await;
}

/// A topic with two queues, and a group.
fn case(name: &str) -> Case {
    cases(cluster(), name, 2, &[Kind::Pop]).remove(0)
}

fn cluster() -> &'static Cluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    CLUSTER.get_or_init(|| cluster_of(serving_consumers("broker-a").with_pop_in_rocksdb()))
}

// From Apache's `RequestCode`.
const PULL_MESSAGE: i64 = 11;
const GET_CONSUME_STATS: i32 = 208;
const UNKNOWN_REQUEST: i32 = 9_999;
