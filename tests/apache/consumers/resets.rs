//! An offset reset is applied in every state of a queue and its owner, and `rmq group reset` reports whether
//! it was.
//!
//! Each test has a topic with one queue, and a group of the same name.

use std::{num::NonZeroUsize, time::Duration};

use rocketmq_client::{
    BrokerSelection, Client, GroupConsumer, GroupConsumerBuilder, Message, MessageFilter, MessageQueue,
    QueuePosition, ReceivedMessage, ResetCheckOptions, ResetPoint, ResetStatus, SendOptions,
};
use rocketmq_tests::{
    apache::{Cluster, Process},
    relay::Relay,
};
use rocketmq_transport::{Code, Request, RequestDeadline, Transport, TransportConfig};
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::{
    group::{
        java_member::{java_member, wait_for_member},
        settings::{eventually, next},
    },
    pop::basics::{self as consumer, PATIENCE, wait_until_passed},
    pull::basics as pull,
    support::{
        relay::relayed_client,
        rmq,
        setup::{BUDGET, client, cluster_for_consumers, cluster_of_version_four},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_member_that_is_stuck_follows_at_version_five() {
    assert_stuck_member_follows(cluster_for_consumers()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_member_that_is_stuck_follows_at_version_four() {
    assert_stuck_member_follows(cluster_of_version_four()).await;
}

/// The first message always fails, and the backlog is larger than the buffer. So the member has no reason to
/// pull.
async fn assert_stuck_member_follows(cluster: &'static Cluster) {
    let topic = Topic::with(cluster, "reset-stuck", BACKLOG).await;
    let member = topic.member().ordered().retry_delay(SETTLING / 2).build().expect("the settings are valid");
    // The number of calls of the handler, and the offset of the last.
    let (handled, mut calls) = watch::channel((0, 0));
    let run = member.run(NonZeroUsize::MIN, |message: ReceivedMessage| {
        let offset = message.queue_offset();
        handled.send_modify(|last| *last = (last.0 + 1, offset));
        async move { if offset == 0 { Err("it always fails") } else { Ok(()) } }
    });
    let reset = async {
        calls.wait_for(|(count, _)| *count >= 4).await.expect("the handler exists");
        topic.reset(ResetPoint::Latest).await;
        topic.send(1, "next").await;
        calls.wait_for(|(_, offset)| *offset > 0).await.expect("the handler exists").1
    };
    tokio::select! {
        ended = run => panic!("{ended:?}"),
        offset = timeout(PATIENCE, reset) => assert_eq!(offset.ok(), Some(BACKLOG), "{:?}", handled.borrow()),
    }
    member.shutdown(BUDGET).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_queue_follows_before_it_is_resumed() {
    for cluster in [cluster_of_version_four(), cluster_for_consumers()] {
        let topic = Topic::with(cluster, "reset-paused", BACKLOG).await;
        let member = topic.member().max_buffered(32).build().unwrap();
        next(&member).await.ack();
        member.pause([topic.queue()]);
        sleep(SETTLING).await;
        topic.reset(ResetPoint::Latest).await;
        topic.wait_for_report(member.member_id(), "commitOffset", |offset| offset == BACKLOG).await;
        topic.send(1, "next").await;
        member.resume([topic.queue()]);
        assert_eq!(next(&member).await.queue_offset(), BACKLOG);
        member.shutdown(BUDGET).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_consumer_with_a_full_buffer_follows() {
    for cluster in [cluster_of_version_four(), cluster_for_consumers()] {
        let topic = Topic::with(cluster, "reset-full", BACKLOG).await;
        let consumer = topic.client.pull_consumer(topic.name, topic.name).start(QueuePosition::Earliest);
        let consumer = consumer.max_buffered(32).build().unwrap();
        let _unacked = pull::next(&consumer).await;
        wait_for_member(cluster, topic.name);
        sleep(SETTLING).await;
        topic.reset(ResetPoint::Latest).await;
        eventually(|| consumer.oldest_unacked().map_or(Ok(()), Err)).await;
        topic.send(1, "next").await;
        assert_eq!(pull::next(&consumer).await.queue_offset(), BACKLOG);
        consumer.shutdown(BUDGET).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_pop_consumer_follows_during_a_long_retry_delay() {
    let topic = Topic::with(cluster_for_consumers(), "reset-delayed", 100).await;
    let consumer = consumer::from_start(&topic.client, topic.name, topic.name).ordered();
    let consumer = consumer.poll_time(Duration::from_secs(1)).build().unwrap();
    consumer::next(&consumer).await.retry_after(10 * PATIENCE).await.unwrap();
    sleep(SETTLING).await;
    topic.reset(ResetPoint::Latest).await;
    topic.send(1, "next").await;
    assert_eq!(consumer::next(&consumer).await.queue_offset(), 100);
    consumer.shutdown(BUDGET).await;
}

/// The broker reports the reset only to the first pull that completes, which is the previous owner's.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_follows_a_reset_that_the_held_pull_of_its_predecessor_uses_up() {
    let topic = Topic::with(cluster_for_consumers(), "reset-deployed", 20).await;
    let old = topic.member().poll_time(OLD_POLL).build().unwrap();
    receive_all(&old).await;
    sleep(SETTLING).await;
    old.shutdown(BUDGET).await;

    let new = topic.member().poll_time(NEW_POLL).build().unwrap();
    new.start().await.unwrap();
    topic.wait_for_report(new.member_id(), "commitOffset", |offset| offset == 20).await;
    sleep(SETTLING).await;
    topic.reset(ResetPoint::Earliest).await;
    receive_all(&new).await;
    new.shutdown(BUDGET).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_consumer_follows_a_reset_that_the_held_pull_of_its_predecessor_uses_up() {
    let topic = Topic::with(cluster_for_consumers(), "reset-restarted", 20).await;
    let consumer = |poll_time| {
        let consumer =
            client(topic.cluster).pull_consumer(topic.name, topic.name).start(QueuePosition::Earliest);
        consumer.poll_time(poll_time).build().unwrap()
    };
    let old = consumer(OLD_POLL);
    pull::receive(&old, 20).await;
    sleep(SETTLING).await;
    old.shutdown(BUDGET).await;

    let new = consumer(NEW_POLL);
    new.start().await.unwrap();
    sleep(SETTLING).await;
    topic.reset(ResetPoint::Earliest).await;
    assert_eq!(pull::receive(&new, 20).await, Vec::from_iter(0..20));
    new.shutdown(BUDGET).await;
}

/// The broker reports the reset to only one of the pulls in flight. The other responses come from the old
/// position.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_several_pulls_in_flight_delivers_everything_from_a_reset_on() {
    let (stored, target) = (4 * BACKLOG, 1_001);
    let topic = Topic::with(cluster_for_consumers(), "reset-pipelined", stored).await;
    let broker = topic.cluster.brokers()[0];
    let _relay = Relay::open(broker, Duration::from_millis(10)).unwrap();
    let client = Client::builder().namesrv(&topic.cluster.namesrv().to_string());
    let client = client.address_map(&format!("{broker}={}", Relay::address(broker))).build().unwrap();
    let member = client.group_consumer(topic.name).subscribe(topic.name, MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).build().unwrap();
    let next_offset = async || {
        let delivery = next(&member).await;
        let offset = delivery.queue_offset();
        delivery.ack();
        offset
    };

    // One of the requests may be a commit or a heartbeat.
    let mut expected = 0;
    while expected < BACKLOG || client.usage().client.requests < 3 {
        assert!(expected < stored, "the member never had several pulls in flight");
        assert_eq!(next_offset().await, expected);
        expected += 1;
    }
    topic.cluster.reset_offset(topic.name, topic.name, 0, target).unwrap();

    // Messages from before the reset may still arrive, in their order.
    let mut offset = next_offset().await;
    while offset == expected {
        (offset, expected) = (next_offset().await, expected + 1);
    }
    assert_eq!(offset, target);
    for expected in target + 1..stored {
        assert_eq!(next_offset().await, expected);
    }
    member.shutdown(BUDGET).await;
}

/// Version 4 only forwards a reset to the members, and the group's only member does not own the queue.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_without_an_owner_keeps_a_reset_at_version_four() {
    let topic = Topic::with(cluster_of_version_four(), "reset-unowned", 20).await;
    let offsets = topic.client.offsets().timeout(BUDGET);
    offsets.commit(topic.name, [(topic.queue(), 20)]).await.into_complete().unwrap();
    let subscription = json!({ "topic": topic.name, "subString": "*" });
    let group = json!({ "groupName": topic.name, "messageModel": "CLUSTERING", "subscriptionDataSet": [subscription] });
    let heartbeat = json!({ "clientID": "without-queues", "consumerDataSet": [group] }).to_string();
    let transport = Transport::builder(TransportConfig::default()).build().unwrap();
    let request = Request { code: Code(34), header: &(), body: heartbeat.into() };
    let broker = topic.cluster.brokers()[0].to_string().parse().unwrap();
    transport.call(&broker, request, RequestDeadline::after(BUDGET)).await.unwrap();
    wait_for_member(topic.cluster, topic.name);

    topic.reset(ResetPoint::Earliest).await;
    let committed = offsets.committed(topic.name, [topic.queue()]).await.into_complete().unwrap();
    assert_eq!(committed[0].1, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_waits_for_a_java_member_and_fails_if_it_is_stuck_at_version_five() {
    let topic = Topic::with(cluster_for_consumers(), "reset-java", 20).await;
    let (_java, id) = assert_java_follows(&topic).await;
    // Java stops pulling above 1,000 unfinished messages.
    topic.send(BACKLOG, "stuck").await;
    topic.wait_for_report(&id, "cachedMsgCount", |count| count > 1_000).await;
    let (out, err) = topic.command("--to latest --wait 1s --output json", 1).await;
    assert_outcome(&out, "not_followed", &id, "not_followed");
    assert!(err.contains(&format!("not followed within 1s by {id}")), "{err}");
    let (out, _) = topic.command("--to latest --wait 1s", 1).await;
    assert!(
        out.contains("reset, but not followed at broker-a\n")
            && out.ends_with(&format!("{id}  0       no\n")),
        "{out}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_waits_for_a_java_member_at_version_four() {
    assert_java_follows(&Topic::with(cluster_of_version_four(), "reset-java", 20).await).await;
}

/// Returns the member and its id.
async fn assert_java_follows(topic: &Topic) -> (Process, String) {
    let java = java_member(topic.cluster, topic.name, &[topic.name, "*"]);
    let id = wait_for_member(topic.cluster, topic.name).remove(0);
    topic.wait_for_report(&id, "commitOffset", |offset| offset == 20).await;
    let (out, _) = topic.command("--to earliest --output json", 0).await;
    assert_outcome(&out, "done", &id, "followed");
    // The Java member prints one line at startup, and one per message.
    eventually(|| Some(java.lines()).filter(|lines| lines.lines().count() > 40).ok_or_else(|| java.lines()))
        .await;
    (java, id)
}

/// New messages keep arriving, so only the member's own report can show that it rewound.
#[tokio::test(flavor = "multi_thread")]
async fn the_command_confirms_a_member_that_catches_up_at_once() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        let topic = Topic::with(cluster, "reset-fast", 1).await;
        let member = topic.member().commit_interval(Duration::from_millis(200)).build().unwrap();
        next(&member).await.ack();
        wait_until_passed(&topic.client, topic.name, topic.name).await;
        let run = member.run(NonZeroUsize::MIN, |_| async { Ok::<_, String>(()) });
        let traffic = async {
            loop {
                topic.send(1, "more").await;
                sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            ended = run => panic!("{ended:?}"),
            () = traffic => {}
            (out, _) = topic.command("--to earliest --output json", 0) => {
                assert_outcome(&out, "done", member.member_id(), "followed");
            }
        }
        member.shutdown(BUDGET).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_names_a_pull_consumer_as_not_checked() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        let topic = Topic::with(cluster, "reset-unchecked", 1).await;
        let consumer = topic.client.pull_consumer(topic.name, topic.name).build().unwrap();
        consumer.start().await.unwrap();
        let id = wait_for_member(cluster, topic.name).remove(0);
        let (out, _) = topic.command("--to earliest --output json", 0).await;
        assert_outcome(&out, "done", &id, "unchecked");
        consumer.shutdown(BUDGET).await;
    }
}

/// The first reset has no effect on the member, as if the pull of a previous owner had used it up.
#[tokio::test(flavor = "multi_thread")]
async fn a_reset_that_a_member_has_missed_is_repeated_and_skips_no_later_message() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        let topic = Topic::with(cluster, "reset-repeated", 20).await;
        cluster.create_group("reset-elsewhere").unwrap();
        let member = topic.member().build().unwrap();
        let _unfinished = next(&member).await;
        let (asked, mut has_asked) = watch::channel(false);
        let operator = relayed_client(cluster, move |mut header: Value| {
            if header["code"] == 222 && header["extFields"]["isForce"] == "true" {
                header["extFields"]["group"] = "reset-elsewhere".into();
                asked.send_replace(true);
            }
            async move { header }
        });
        let (admin, options) = (operator.admin().timeout(BUDGET), ResetCheckOptions::default());
        let send_later = async {
            has_asked.wait_for(|it| *it).await.unwrap();
            sleep(2 * SETTLING).await;
            topic.send(1, "later").await;
        };
        let (outcomes, ()) = tokio::join!(
            admin.reset_and_check(topic.name, topic.name, ResetPoint::Latest, &options),
            send_later
        );
        let reset = outcomes.unwrap().remove(0).result.unwrap();
        assert!(matches!(reset.members[0].status, ResetStatus::Followed), "{reset:?}");
        topic.send(1, "last").await;
        assert_eq!(next(&member).await.queue_offset(), reset.queues[0].to);
        member.shutdown(BUDGET).await;
    }
}

/// Checks the JSON line of the broker, which has one member.
fn assert_outcome(out: &str, outcome: &str, id: &str, status: &str) {
    let line: Value = out.lines().last().expect("a line").parse().expect("JSON");
    let members =
        line["members"].as_array().expect("a list").iter().map(|it| json!([it["id"], it["status"]]));
    assert_eq!(
        json!([line["outcome"], Value::from_iter(members)]),
        json!([outcome, [[id, status]]]),
        "{out}"
    );
}

/// Receives and acks the offsets `0..20`.
async fn receive_all(member: &GroupConsumer) {
    for offset in 0..20 {
        let delivery = next(member).await;
        assert_eq!(delivery.queue_offset(), offset);
        delivery.ack();
    }
}

struct Topic {
    cluster: &'static Cluster,
    client: Client,
    name: &'static str,
}

impl Topic {
    async fn with(cluster: &'static Cluster, name: &'static str, messages: i64) -> Self {
        cluster.create_topic(name, 1).expect("a running broker");
        cluster.create_group(name).expect("a running broker");
        let topic = Self { cluster, client: client(cluster), name };
        topic.send(messages, "body").await;
        cluster.wait_for_index().expect("a running broker");
        topic
    }

    fn queue(&self) -> MessageQueue {
        MessageQueue::new(self.name, "broker-a", 0)
    }

    fn member(&self) -> GroupConsumerBuilder {
        let member = client(self.cluster).group_consumer(self.name).subscribe(self.name, MessageFilter::All);
        member.start(QueuePosition::Earliest)
    }

    async fn send(&self, count: i64, body: &'static str) {
        let producer =
            self.client.producer("apache-suite").timeout(BUDGET).build().expect("the settings are valid");
        let messages = Vec::from_iter((0..count).map(|_| Message::new(self.name, body)));
        for batch in messages.chunks(500) {
            producer.send_batch(batch, SendOptions::default()).await.expect("a running broker");
        }
    }

    async fn reset(&self, to: ResetPoint) {
        let admin = self.client.admin().timeout(BUDGET);
        let outcomes = admin.reset_offsets(self.name, self.name, to, &BrokerSelection::All).await;
        outcomes.expect("a route").remove(0).result.expect("a running broker");
    }

    /// Runs `rmq group reset`, which must exit with `code`. Returns its standard output and error.
    async fn command(&self, options: &str, code: i32) -> (String, String) {
        let (name, namesrv, timeout) = (self.name, self.cluster.namesrv(), BUDGET.as_millis());
        let line =
            format!("group reset -g {name} -t {name} --yes -n {namesrv} --timeout {timeout} {options}");
        let ended = spawn_blocking(move || rmq::command().args(line.split(' ')).output());
        let ended = ended.await.expect("no panic").expect("rmq is built");
        assert_eq!(ended.status.code(), Some(code), "{ended:?}");
        (String::from_utf8_lossy(&ended.stdout).into(), String::from_utf8_lossy(&ended.stderr).into())
    }

    /// Waits until member `id` reports a value for the queue's `field` that satisfies `expected`.
    async fn wait_for_report(&self, id: &str, field: &str, expected: impl Fn(i64) -> bool) {
        let fields = [("consumerGroup", self.name), ("clientId", id), ("jstackEnable", "false")];
        eventually(|| {
            let info = self.cluster.request(0, 307, &fields, "").map_err(|error| error.to_string())?;
            // The keys of the table are objects, so the whole is not JSON.
            let (_, rest) = info.split_once(&format!(r#""topic":"{}"}}:"#, self.name)).ok_or(&*info)?;
            let queue: Value = rest.split_inclusive('}').next().unwrap_or_default().parse().expect("JSON");
            if queue[field].as_i64().is_some_and(&expected) { Ok(()) } else { Err(queue.to_string()) }
        })
        .await;
    }
}

/// More than a consumer buffers by default.
const BACKLOG: i64 = 3_000;
/// Time for the pulls to complete or to be held by the broker, which no event signals. Too short a time only
/// makes a test easier to pass.
const SETTLING: Duration = Duration::from_secs(1);
/// A broker checks for expired pulls every 5 s, so the previous owner's pull expires long before the new
/// owner's.
const OLD_POLL: Duration = Duration::from_secs(6);
const NEW_POLL: Duration = Duration::from_secs(20);
