//! Static topics, whose queues have a number in the topic wherever they are.

use std::{collections::BTreeSet, fs, path::Path, process::Stdio, time::Duration};

use rocketmq_client::{Message, MessageFilter, MessageQueue, QueuePosition};
use rocketmq_tests::{
    any_consumer::AnyConsumer,
    apache::{Cluster, Member, wait_for},
};
use rocketmq_transport::test_support::LogSink;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::{sleep, timeout},
};

use crate::{
    pop::basics::PATIENCE,
    support::{
        consumer_cases::{Case, Kind, for_all},
        rmq,
        setup::{BUDGET, client, pair},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_sent_to_the_queues_of_a_static_topic_and_pulled_from_them() {
    let cluster = pair().lock().await;
    cluster.create_static_topic("static", &["broker-a", "broker-b"], 5).expect("running brokers");
    let client = client(&cluster);
    let producer = client.producer("apache-suite").timeout(BUDGET).build().expect("valid settings");
    let mut sent = BTreeSet::new();
    for _ in 0..15 {
        let receipt = producer.send(Message::new("static", "body")).await.expect("running brokers");
        assert_eq!(receipt.attempts().len(), 1);
        sent.insert((receipt.queue().clone(), receipt.queue_offset(), receipt.message_id().to_owned()));
    }
    let offsets = client.offsets().timeout(BUDGET);
    let queues = offsets.queues("static").await.expect("the topic exists");
    let names: Vec<_> = queues.iter().map(|queue| (queue.broker(), queue.id())).collect();
    assert_eq!(names, [("broker-a", 0), ("broker-a", 2), ("broker-a", 4), ("broker-b", 1), ("broker-b", 3)]);
    cluster.wait_for_index().expect("running brokers");
    let latest = offsets.latest(queues).await.into_complete().expect("running brokers");
    assert!(latest.iter().all(|(_, offset)| *offset == 3), "{latest:?}");

    let consumer = client.pull_consumer("static-readers", "static").start(QueuePosition::Earliest);
    let consumer = consumer.commit_interval(Duration::MAX).build().expect("valid settings");
    let mut received = BTreeSet::new();
    for _ in 0..sent.len() {
        let message = timeout(BUDGET, consumer.receive()).await.expect("in time").expect("a message");
        received.insert((message.queue().clone(), message.queue_offset(), message.message_id().to_owned()));
        message.ack();
    }
    assert_eq!(received, sent);
    let committed = consumer.commit().await.into_complete().expect("running brokers");
    assert_eq!(committed.len(), 5);
    assert_eq!(cluster.dump("static").expect("running brokers").len(), sent.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_broadcasting_member_skips_nothing_in_a_queue_that_has_moved() {
    let (cluster, folder) = (pair().lock().await, tempfile::tempdir().unwrap());
    let (case, file) = (one_queue(&cluster, "moved-stopped", Kind::Group), folder.path().join("file"));
    let member = case.started(member_of(&case, Some(&file))).await;
    case.receive_all(&member, &case.send(20).await).await;
    member.shutdown(BUDGET).await;
    move_and_wait(&cluster, &case, 20).await;
    let sent = case.send(20).await;
    let member = member_of(&case, Some(&file));
    assert_eq!(case.receive_all(&member, &sent).await, 0, "repeated messages");
    member.shutdown(BUDGET).await;
    let content: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    let entry = |broker, offset| json!({"topic": case.name, "broker": broker, "queue": 0, "offset": offset});
    assert_eq!(content["offsets"], json!([entry("broker-b", 10_020)]));

    // Earlier releases kept the entry of the former broker.
    let offsets = [entry("broker-a", 20), entry("broker-b", 10_020)];
    fs::write(&file, json!({"version": 1, "group": case.name, "offsets": offsets}).to_string()).unwrap();
    let (sent, member) = (case.send(1).await, member_of(&case, Some(&file)));
    assert_eq!(case.receive_all(&member, &sent).await, 0, "repeated messages");
    member.shutdown(BUDGET).await;
}

#[tokio::test]
async fn running_members_repeat_nothing_in_a_queue_that_has_moved_and_keep_it_paused() {
    let (cluster, folder, log) = (pair().lock().await, tempfile::tempdir().unwrap(), LogSink::install());
    let members = [("moved-broadcast", Some(folder.path().join("file"))), ("moved-shared", None)];
    // A name server can miss a static topic that is created together with a member's retry topic.
    let members = members.map(|(name, file)| (name, one_queue(&cluster, name, Kind::Group), file));
    for_all(members, async |(name, case, file)| {
        let member = case.started(member_of(&case, file.as_deref())).await;
        if file.is_none() {
            wait_for_first_commits(&case).await;
        }
        case.receive_all(&member, &case.send(20).await).await;
        let old = case.queues().await.remove(0);
        move_and_wait(&cluster, &case, 20).await;
        member.set_paused(&old, true);
        let new = case.queues().await.remove(0);
        until(async || member.assignment().contains(&new)).await;
        let sent = case.send(20).await;
        assert!(timeout(SECOND, member.receive_and_ack()).await.is_err(), "{name}: it is not paused");
        member.set_paused(&old, false);
        assert_eq!(case.receive_all(&member, &sent).await, 0, "{name}: repeated messages");
        member.shutdown(BUDGET).await;
    })
    .await;
    assert!(log.with_event("final_commit_failed").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_consumer_keeps_and_commits_its_acks_in_a_queue_that_has_moved() {
    let cluster = pair().lock().await;
    for_all(["moved-all", "moved-chosen"], async |name| {
        let case = one_queue(&cluster, name, Kind::Pull);
        let mut builder = case.client().pull_consumer(&*case.name, &*case.name);
        if name == "moved-chosen" {
            builder = builder.queues(case.queues().await);
        }
        let pull = builder.commit_interval(Duration::MAX).poll_time(SECOND).build().unwrap();
        let consumer = case.started(AnyConsumer::Pull(pull.clone())).await;
        case.receive_all(&consumer, &case.send(20).await).await;
        move_and_wait(&cluster, &case, 20).await;
        assert_eq!(case.receive_all(&consumer, &case.send(20).await).await, 0, "{name}: repeated messages");
        pull.commit().await.into_complete().unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(case.committed().await, [Some(10_020)], "{name}");
        consumer.shutdown(BUDGET).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_finds_no_problem_in_a_static_topic_or_after_a_move() {
    let cluster = pair().lock().await;
    let (moved, spread) =
        (one_queue(&cluster, "moved-doctor", Kind::Group), Case::new(&cluster, "spread", Kind::Group));
    cluster.create_static_topic(&spread.name, &["broker-a", "broker-b"], 4).unwrap();
    move_and_wait(&cluster, &moved, moved.send(5).await.len()).await;
    for_all([moved, spread], async |case| {
        let member = case.started(member_of(&case, None)).await;
        case.receive_all(&member, &case.send(5).await).await;
        let line = format!("doctor -g {0} -t {0} -n {1} --watch 1s", case.name, cluster.namesrv());
        let (_, text) = rmq::words(&line).await;
        assert!(text.contains("no queue is left unowned"), "{}: {text}", case.name);
        let group = case.client().admin().timeout(BUDGET).describe_group(&case.name).await.unwrap();
        let owned = group.queues().filter(|it| it.queue.topic() == case.name && it.owners.len() == 1);
        assert_eq!(Vec::from_iter(owned.map(|it| it.queue.clone())), case.queues().await);
        member.shutdown(BUDGET).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_described_while_the_former_broker_of_its_queue_is_down() {
    let mut cluster = pair().lock().await;
    let case = one_queue(&cluster, "moved-described", Kind::Group);
    move_and_wait(&cluster, &case, case.send(5).await.len()).await;
    let member = case.started(member_of(&case, None)).await;
    case.receive_all(&member, &case.send(5).await).await;
    member.shutdown(BUDGET).await;
    let queues = case.queues().await;

    cluster.terminate(Member::Broker(0)).unwrap();
    let group = case.client().admin().timeout(BUDGET).describe_group(&case.name).await;
    cluster.restart(Member::Broker(0)).unwrap();
    let group = group.unwrap();
    let described = group.queues().filter(|it| it.queue.topic() == case.name);
    assert_eq!(Vec::from_iter(described.map(|it| (&it.queue, it.lag()))), [(&queues[0], Some(0))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rmq_reads_each_message_of_a_queue_that_has_moved_once() {
    let cluster = pair().lock().await;
    let case = one_queue(&cluster, "moved-read", Kind::Pull);
    let mut sent = case.send(5).await;
    let line = format!("message read -t {} -n {} --timeout 20s", case.name, cluster.namesrv());
    let mut follower = Command::from(rmq::command());
    follower.args(format!("{line} --follow --offset 0 --queue 0").split(' ')).stdout(Stdio::piped());
    let mut follower = follower.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    let mut expect = async |ids: &BTreeSet<String>| {
        for _ in ids {
            let line = timeout(PATIENCE, lines.next_line()).await.unwrap().unwrap().unwrap();
            assert!(ids.iter().any(|id| line.contains(id)), "repeated: {line}");
        }
    };
    expect(&sent).await;
    move_and_wait(&cluster, &case, 5).await;
    let later = case.send(5).await;
    expect(&later).await;
    sent.extend(later);
    let (code, text) = rmq::words(&line).await;
    assert_eq!((code, sent.iter().filter(|id| text.contains(*id)).count()), (Some(0), 10), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_group_keeps_its_lag_in_a_queue_that_has_moved() {
    let cluster = pair().lock().await;
    let case = one_queue(&cluster, "moved-lag", Kind::Group);
    cluster.create_group(&case.name).unwrap();
    case.send(5).await;
    case.offsets().commit(&case.name, [(case.queues().await.remove(0), 2)]).await.into_complete().unwrap();
    move_and_wait(&cluster, &case, 5).await;
    wait_for_former_broker(&case).await;
    case.send(3).await;
    let group = case.client().admin().timeout(BUDGET).describe_group(&case.name).await.unwrap();
    let queues = Vec::from_iter(group.queues().map(|it| (it.queue.broker(), it.committed, it.latest)));
    assert_eq!(queues, [("broker-b", Some(2), 10_003)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_is_refused_once_a_queue_has_moved() {
    let cluster = pair().lock().await;
    let case = one_queue(&cluster, "moved-reset", Kind::Group);
    cluster.create_group(&case.name).unwrap();
    let reset = async |options: &str| {
        let line = format!("group reset -g {0} -t {0} -n {1} --timeout 20s", case.name, cluster.namesrv());
        rmq::words(&format!("{line} --yes {options}")).await
    };
    case.send(5).await;
    assert_eq!(reset("--to latest --broker broker-a").await.0, Some(0));
    assert_eq!(case.committed().await, [Some(5)]);
    move_and_wait(&cluster, &case, 5).await;
    wait_for_former_broker(&case).await;
    case.send(3).await;
    for options in
        ["--to earliest --broker broker-b", "--queue 0 --offset 1 --broker broker-b", "--to latest"]
    {
        let (code, text) = reset(options).await;
        assert!(code == Some(1) && text.contains("static topic"), "{options}: {text}");
    }
    assert_eq!(case.committed().await, [Some(5)]);
}

/// Creates a static topic whose only queue is at the first broker.
fn one_queue(cluster: &Cluster, name: &str, kind: Kind) -> Case {
    let case = Case::new(cluster, name, kind);
    cluster.create_static_topic(&case.name, &["broker-a", "broker-b"], 1).expect("running brokers");
    case
}

/// A member that commits rarely, and soon notices a move. With a `file`, it broadcasts.
fn member_of(case: &Case, file: Option<&Path>) -> AnyConsumer {
    let builder = case.client().group_consumer(&*case.name).subscribe(&*case.name, MessageFilter::All);
    let builder = builder.poll_time(SECOND).commit_interval(PATIENCE);
    let builder = if let Some(file) = file { builder.broadcast(file) } else { builder };
    AnyConsumer::Group(builder.build().expect("valid settings"))
}

async fn move_and_wait(cluster: &Cluster, case: &Case, stored: usize) {
    move_static_queue(cluster, &case.name, stored);
    until(async || case.queues().await.iter().map(MessageQueue::broker).eq(["broker-b"])).await;
}

/// A member commits soon after the start of each queue. If a move overtakes such a commit, it is lost.
async fn wait_for_first_commits(case: &Case) {
    let queues = [case.name.clone(), format!("%RETRY%{}", case.name)];
    let queues = queues.map(|topic| MessageQueue::new(topic, "broker-a", 0));
    until(async || {
        let committed = case.offsets().committed(&case.name, queues.clone()).await;
        committed.iter().all(|(_, offset)| matches!(offset, Ok(Some(_))))
    })
    .await;
}

/// A broker that has just started cannot ask a queue's former broker for a group's offset yet.
async fn wait_for_former_broker(case: &Case) {
    until(async || case.offsets().committed(&case.name, case.queues().await).await.into_complete().is_ok())
        .await;
}

async fn until(is_reached: impl AsyncFn() -> bool) {
    let reached = async {
        while !is_reached().await {
            sleep(SECOND / 10).await;
        }
    };
    timeout(PATIENCE, reached).await.expect("the move in time");
}

/// Moves the only queue of a static topic from the first broker, which keeps its `stored` messages, to the
/// second.
pub(crate) fn move_static_queue(cluster: &Cluster, topic: &str, stored: usize) {
    let item = |generation: u8, broker: &str, first: usize, end: Value| {
        json!({
            "gen": generation, "queueId": 0, "bname": broker, "logicOffset": first, "startOffset": 0,
            "endOffset": end, "timeOfStart": -1, "timeOfEnd": -1,
        })
    };
    let items = [item(0, "broker-a", 0, json!(stored)), item(1, "broker-b", 10_000, json!(-1))];
    let fields = [
        ("topic", topic),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", "1"),
        ("writeQueueNums", "1"),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
        ("order", "false"),
        ("force", "true"),
    ];
    let update = |index, broker: &str| {
        let mapping = json!({
            "topic": topic, "scope": "__global__", "totalQueues": 1, "bname": broker, "epoch": 2,
            "dirty": false, "hostedQueues": { "0": items },
        });
        cluster.request(index, UPDATE_STATIC_TOPIC, &fields, &mapping.to_string()).expect("running brokers");
    };
    // As with mqadmin, the new broker comes first, so that the route always has an owner for the queue.
    update(1, "broker-b");
    // It passes requests for old offsets on to the former broker, whose address it learns 10 s after its
    // start.
    let fields = [("topic", topic), ("queueId", "0")];
    let first_offset = || cluster.request(1, GET_MIN_OFFSET, &fields, "").map_err(|error| error.to_string());
    wait_for("the first offset", PATIENCE, first_offset).expect("running brokers");
    update(0, "broker-a");
}

const SECOND: Duration = Duration::from_secs(1);

// From Apache's `RequestCode`.
const GET_MIN_OFFSET: i32 = 31;
const UPDATE_STATIC_TOPIC: i32 = 513;
