//! `rmq cluster`, `rmq group` and `rmq topic delete`, compared with `mqadmin`.

use std::{
    collections::BTreeSet,
    process::Output,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rocketmq_client::{GroupConsumer, Message, MessageFilter, MessageQueue, SendOptions};
use rocketmq_tests::apache::{Cluster, wait_for};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::{
    group::settings::{eventually, next},
    pop::basics::PATIENCE,
    support::{
        mqadmin::MqAdmin,
        rmq,
        setup::{BUDGET, RESTART, client, cluster, cluster_for_consumers, cluster_of_version_four},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn commands_agree_with_mqadmin_of_version_five() {
    compare(cluster(), "5.5.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_agree_with_mqadmin_of_version_four() {
    compare(cluster_of_version_four(), "4.9.7").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_pop_consumer_follows_a_reset() {
    let cluster = cluster_for_consumers();
    cluster.create_topic(NAME, 1).unwrap();
    send(cluster, 0).await;
    let consumer =
        client(cluster).pop_consumer(NAME, NAME).poll_time(Duration::from_secs(1)).build().unwrap();
    for to in ["earliest", "latest"] {
        timeout(PATIENCE, consumer.receive()).await.unwrap().unwrap().ack().await.unwrap();
        until(cluster, "committed", json!([1])).await;
        reset(cluster, to);
    }
    consumer.shutdown(BUDGET).await;
    assert_eq!(run(cluster, "topic delete -t managed --yes", 0)[1]["outcome"], "done");
}

/// Version 4 refuses a reset without offsets, and otherwise forwards it to the members, even if they do not
/// read the topic.
#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_the_members_do_not_read_is_reset() {
    for cluster in [cluster(), cluster_of_version_four()] {
        for topic in ["managed-read", "managed-unread"] {
            cluster.create_topic(topic, 1).unwrap();
        }
        run(cluster, "produce --topic managed-unread --count 2", 0);
        let (member, queue) =
            (join(cluster, "managed-read").await, MessageQueue::new("managed-unread", "broker-a", 0));
        cluster.wait_for_index().unwrap();
        for (to, offset) in [("latest", 2), ("earliest", 0)] {
            run(cluster, &format!("group reset -g managed-read -t managed-unread --to {to} --yes"), 0);
            let committed =
                client(cluster).offsets().timeout(BUDGET).committed("managed-read", [queue.clone()]).await;
            assert_eq!(committed.iter().next().unwrap().1.unwrap(), &Some(offset));
        }
        member.shutdown(BUDGET).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_that_would_reach_only_one_of_several_broadcasting_members_is_refused() {
    let name = "managed-broadcast";
    for (cluster, code) in [(cluster(), 1), (cluster_of_version_four(), 0)] {
        let folder = tempfile::tempdir().unwrap();
        cluster.create_topic(name, 1).unwrap();
        let mut members = Vec::new();
        for (count, code) in [(1, 0), (2, code)] {
            let member = client(cluster).group_consumer(name).subscribe(name, MessageFilter::All);
            let member = member.broadcast(folder.path().join(count.to_string())).build().unwrap();
            member.start().await.unwrap();
            members.push(member);
            let is_listed =
                || listed(cluster, name).filter(|ids| ids[count - 1].is_string()).ok_or("too few");
            eventually(is_listed).await;
            run(cluster, &format!("group reset -g {name} -t {name} --to latest --yes --wait 0"), code);
        }
    }
}

async fn compare(cluster: &Cluster, version: &'static str) {
    let admin = &mut MqAdmin::start(version, cluster.namesrv());
    cluster.create_topic(NAME, 2).expect("a running broker");
    // Version 4 fails until it has taken its first sample.
    let statistics = || cluster.request(0, 28, &[], "").map_err(|error| error.to_string());
    wait_for("statistics of the broker", RESTART, statistics).unwrap_or_else(|error| panic!("{error}"));
    let broker = &run(cluster, "cluster", 0)[0];
    let row = format!(
        "{} {} {} {} V{}",
        broker["cluster"],
        broker["broker"],
        broker["id"],
        broker["address"],
        version.replace('.', "_")
    );
    admin.shows(&["clusterList"], &[&row.replace('"', "")]).await;
    assert!(broker["version"] == version && broker["disk_used"].as_f64() > Some(0.0), "{broker}");

    run(cluster, "group describe -g managed", 1);
    run(cluster, "group reset -g managed -t managed --to latest --yes", 1);
    assert_eq!(listed(cluster, NAME), None);
    run(cluster, "group create -g managed --max-retries 7 --no-broadcast", 0);
    admin
        .shows(&["getConsumerConfig", "-g", NAME], &["retryMaxTimes = 7", "consumeBroadcastEnable = false"])
        .await;
    assert_eq!(describe(cluster)["brokers"][0]["settings"]["max_retries"], 7);
    assert_eq!([NAME, "TOOLS_CONSUMER"].map(|group| listed(cluster, group)), [Some(json!([])), None]);

    without_members(cluster, admin).await;
    with_members(cluster, admin).await;

    until(cluster, "owners", json!([[], []])).await;
    run(cluster, "group delete -g managed", 1);
    assert_eq!(run(cluster, "topic delete -t managed", 1)[0]["messages"], 6);
    assert_eq!(run(cluster, "group delete -g managed --yes --force", 0)[1]["outcome"], "done");
    assert!(!admin.run(&PROGRESS).await.contains("managed broker-a"));
    assert_eq!(run(cluster, "topic delete -t managed --yes", 0)[1]["outcome"], "done");
    assert!(cluster.request(0, 202, &[("topic", NAME)], "").is_err());
    assert!(!admin.run(&["topicStatus", "-t", NAME]).await.contains("broker-a 0"));
}

async fn without_members(cluster: &Cluster, admin: &mut MqAdmin) {
    let mut times = Vec::new();
    for _ in 0..3 {
        times.push(now_ms());
        send(cluster, 0).await;
        send(cluster, 1).await;
        // Give each pair of messages distinct timestamps.
        sleep(Duration::from_millis(20)).await;
    }
    cluster.wait_for_index().expect("a running broker");
    assert_eq!(reset(cluster, "latest"), [3, 3]);
    run(cluster, "group reset -g managed -t managed --to earliest", 1);
    until(cluster, "lag_ms", json!([0, 0])).await;

    assert_eq!(reset(cluster, "earliest"), [0, 0]);
    until(cluster, "lag", json!([3, 3])).await;
    let (before, age) = (now_ms(), column(cluster, "lag_ms")[0].as_u64().expect("a time"));
    assert!((before - times[1]..=now_ms() - times[0]).contains(&age.into()), "{age}");

    let time = times[2].to_string();
    let ours = reset(cluster, &time);
    assert!(ours.iter().all(|offset| *offset == 1 || *offset == 2), "{ours:?}");
    until(cluster, "committed", json!(ours)).await;
    // The mqadmin of version 4 takes the nearest message, which may be an earlier one.
    if admin.version != "4.9.7" {
        reset(cluster, "earliest");
        admin.run(&["resetOffsetByTime", "-g", NAME, "-t", NAME, "-s", &time]).await;
        until(cluster, "committed", json!(ours)).await;
    }
    reset(cluster, "latest");
}

/// Java gets queue 0, and our member queue 1.
async fn with_members(cluster: &Cluster, admin: &mut MqAdmin) {
    admin.run(&["join", NAME, NAME, "*"]).await;
    let member = join(cluster, NAME).await;
    let both = || listed(cluster, NAME).filter(|ids| ids[1].is_string()).ok_or("fewer than two members");
    let ids = eventually(both).await;
    let java = ids[0].as_str().expect("a member");
    admin.shows(&["consumerConnection", "-g", NAME], &[java, member.member_id()]).await;
    until(cluster, "owners", json!([[java], [member.member_id()]])).await;
    admin.shows(&PROGRESS, &["managed broker-a 0 3 3 0.0.0.0"]).await;
    for reported in describe(cluster)["members"].as_array().expect("a list") {
        assert_eq!(reported["subscriptions"][1], json!({ "topic": NAME, "type": "TAG", "expression": "*" }));
        assert_eq!((&reported["message_model"], &reported["ordered"]), (&json!("CLUSTERING"), &json!(false)));
    }
    admin.run(&["leave", NAME]).await;
    until(cluster, "owners", json!([[member.member_id()], [member.member_id()]])).await;

    assert_eq!(reset(cluster, "earliest"), [0, 0]);
    let (mut again, mut unfinished) = (BTreeSet::new(), Vec::new());
    while again.len() < 6 {
        let delivery = next(&member).await;
        again.insert((delivery.queue().id(), delivery.queue_offset()));
        unfinished.push(delivery);
    }
    until(cluster, "lag", json!([3, 3])).await;
    admin.shows(&PROGRESS, &["managed broker-a 0 3 0", "managed broker-a 1 3 0", "Diff Total: 6"]).await;
    assert_eq!(reset(cluster, "latest"), [3, 3]);
    until(cluster, "committed", json!([3, 3])).await;
    unfinished.into_iter().for_each(|delivery| delivery.ack());
    member.shutdown(BUDGET).await;
}

/// A member of the group `name` that reads the topic `name`.
async fn join(cluster: &Cluster, name: &str) -> GroupConsumer {
    let member = client(cluster).group_consumer(name).subscribe(name, MessageFilter::All);
    let member = member.commit_interval(Duration::from_millis(200)).poll_time(Duration::from_secs(1));
    let member = member.build().expect("the settings are valid");
    member.start().await.unwrap_or_else(|error| panic!("{error}"));
    member
}

/// Resets the group and returns the new offsets, which must match the plan.
fn reset(cluster: &Cluster, to: &str) -> Vec<Value> {
    let lines = run(cluster, &format!("group reset -g managed -t managed --to {to} --yes"), 0);
    let offsets = |line: &Value| {
        Vec::from_iter(line["queues"].as_array().expect("a list").iter().map(|it| it["to"].clone()))
    };
    assert_eq!(offsets(&lines[0]), offsets(&lines[1]));
    offsets(&lines[1])
}

/// The members of a group, if it is in the list.
fn listed(cluster: &Cluster, group: &str) -> Option<Value> {
    run(cluster, "group list", 0).iter().find(|it| it["group"] == group).map(|it| it["members"].clone())
}

async fn until(cluster: &Cluster, field: &str, expected: Value) {
    eventually(|| {
        let found = column(cluster, field);
        if found == expected { Ok(()) } else { Err(format!("{field} is {found}, not {expected}")) }
    })
    .await;
}

/// One field of each queue of the topic.
fn column(cluster: &Cluster, field: &str) -> Value {
    let group = describe(cluster);
    group["queues"]
        .as_array()
        .expect("a list")
        .iter()
        .filter(|it| it["topic"] == NAME)
        .map(|it| it[field].clone())
        .collect()
}

fn describe(cluster: &Cluster) -> Value {
    run(cluster, "group describe -g managed", 0).remove(0)
}

/// Returns the JSON lines of a command that exits with `code`.
pub(crate) fn run(cluster: &Cluster, line: &str, code: i32) -> Vec<Value> {
    let ended = output(cluster, &format!("{line} --output json"));
    assert_eq!(ended.status.code(), Some(code), "{line}: {ended:?}");
    String::from_utf8_lossy(&ended.stdout).lines().map(|line| line.parse().expect("JSON")).collect()
}

/// Runs a command at `cluster`, with the words of `line` as arguments.
pub(crate) fn output(cluster: &Cluster, line: &str) -> Output {
    let line = format!("{line} --namesrv {} --timeout {}", cluster.namesrv(), BUDGET.as_millis());
    rmq::command().args(line.split(' ')).output().expect("rmq is built")
}

async fn send(cluster: &Cluster, queue: u32) {
    let producer =
        client(cluster).producer("apache-suite").timeout(BUDGET).build().expect("the settings are valid");
    let mut options = SendOptions::default();
    options.queue = Some(MessageQueue::new(NAME, "broker-a", queue));
    producer.send_with(Message::new(NAME, "body"), options).await.expect("a running broker");
}

fn now_ms() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_millis()
}

/// The group and its topic.
const NAME: &str = "managed";
const PROGRESS: [&str; 5] = ["consumerProgress", "-g", NAME, "-s", "true"];
