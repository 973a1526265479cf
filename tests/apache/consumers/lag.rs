//! What an operator learns about groups that are behind, with only the log, `rmq` and `mqadmin`.

use std::{fs::File, io, num::NonZeroUsize, path::Path, time::Duration};

use rocketmq_client::{
    Bottleneck, BrokerSelection, Client, GroupConsumer, GroupConsumerBuilder, HandlerError, Message,
    MessageFilter, MessageQueue, QueuePosition, ReceivedMessage, ResetCheckOptions, ResetPoint, ResetStatus,
    SendOptions,
};
use rocketmq_tests::apache::Cluster;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, interval, sleep, timeout},
};

use crate::{
    group::java_member::java_member,
    support::{
        consumer_cases::for_all,
        mqadmin::MqAdmin,
        rmq,
        setup::{BUDGET, RESTART, client, cluster_for_consumers, cluster_of_version_four},
    },
};

/// All groups read one topic, whose two queues each get ten messages a second. They run on one thread, so
/// that the log contains only their lines.
#[tokio::test]
async fn the_log_the_doctor_and_the_description_name_each_cause_also_beside_java() {
    let cluster = cluster_for_consumers();
    cluster.create_topic(TOPIC, 2).expect("a running broker");
    let _java = java_member(cluster, "lag-slow", &[TOPIC, "*"]);
    let log = tempfile::NamedTempFile::new().unwrap();
    let lines = tracing_subscriber::fmt().with_writer(File::create(&log).unwrap()).finish();
    let _logging = tracing::subscriber::set_default(lines);
    let member = |group: &str| client(cluster).group_consumer(group).subscribe(TOPIC, MessageFilter::All);
    // With all messages, the healthy member would wait for this thread in most samples on a busy machine.
    let healthy =
        client(cluster).group_consumer("lag-none").subscribe(TOPIC, MessageFilter::tags([RARE_TAG]));
    let members = [
        running(member("lag-slow"), Duration::from_secs(1), false).await,
        running(member("lag-rate").max_rate(5), Duration::ZERO, false).await,
        running(member("lag-key").ordered_by_key(), Duration::from_millis(300), false).await,
        running(member("lag-pause"), Duration::ZERO, false).await,
        running(member("lag-failing"), Duration::ZERO, true).await,
        running(healthy, Duration::ZERO, false).await,
    ];
    let _hanging = [
        hanging(member("lag-hung"), |queue, offset| (queue, offset) == (0, 8)).await,
        hanging(member("lag-blocked").ordered(), |queue, offset| (queue, offset) == (0, 8)).await,
        hanging(member("lag-locked"), |_, offset| offset >= 8).await,
    ];
    members[3].pause_all();
    let _traffic = send_steadily(&client(cluster));
    check_mqadmin(cluster, &members[0]).await;
    let began = Instant::now();
    while !members[..4].iter().all(|member| member.status().load.is_falling_behind) {
        assert!(began.elapsed() < 2 * RESTART, "{:?}", members.each_ref().map(|member| member.status().load));
        sleep(Duration::from_secs(1)).await;
    }
    until_both_members_are_busy(cluster).await;
    for_all(CASES, async |(group, finding, cause)| {
        let connection = format!("-g {group} -n {} --timeout 20s", cluster.namesrv());
        let (code, doctor) = rmq::words(&format!("doctor --watch 8s --stuck-after 20s {connection}")).await;
        let (_, described) = rmq::words(&format!("group describe {connection}")).await;
        assert_eq!(code, Some(finding.is_some().into()), "{doctor}");
        assert!(finding.is_none_or(|name| doctor.contains(name) && doctor.contains(cause)), "{doctor}");
        assert!(!doctor.contains("handler that hangs") && described.contains(cause), "{doctor}{described}");
        assert_eq!(described.contains(" of 20 handlers busy, 3."), group == "lag-slow", "{described}");
    })
    .await;
    check_hung_message(cluster).await;
    check_log(log.path()).await;
}

/// Java averages over a minute, and its first averages include up to 10 s before its first message.
async fn until_both_members_are_busy(cluster: &Cluster) {
    let admin = client(cluster).admin().timeout(BUDGET);
    let began = Instant::now();
    loop {
        let group = admin.describe_group("lag-slow").await.expect("a running broker");
        if group.loads().filter(|(_, load)| load.bottleneck == Bottleneck::Handlers).count() == 2 {
            return;
        }
        assert!(began.elapsed() < RESTART, "{:?}", Vec::from_iter(group.loads()));
        sleep(Duration::from_secs(1)).await;
    }
}

/// Checks that each lagging group logs one warning, and that `rmq explain` finds these warnings.
async fn check_log(log: &Path) {
    let written = std::fs::read_to_string(log).expect("a text");
    for cause in ["handlers", "rate-limit", "key", "pause"] {
        assert_eq!(
            written
                .lines()
                .filter(|line| line.contains("falls behind") && line.contains(&format!("\"{cause}\"")))
                .filter(|line| !line.contains("lag-locked"))
                .count(),
            1,
            "{written}"
        );
    }
    let (_, explained) = rmq::words(&format!("explain {}", log.display())).await;
    assert!(
        explained.contains("the handler has failed (no stock) of group lag-failing: ")
            && explained.contains("a consumer falls behind (pause) of group lag-pause: "),
        "{explained}"
    );
    assert!(!explained.contains("No failure found") && !written.contains(HOT_KEY), "{explained}");
}

/// Each group, the expected finding, and what its member reports.
const CASES: [(&str, Option<&str>, &str); 7] = [
    ("lag-slow", Some("growing-lag"), "4 of 4 handlers busy"),
    ("lag-rate", Some("growing-lag"), "max_rate allows 5 messages a second"),
    ("lag-key", Some("growing-lag"), "the order of their key; see offset"),
    ("lag-pause", Some("stuck-offsets"), "the application has paused it"),
    ("lag-failing", Some("failing-members"), "attempts have failed"),
    ("lag-locked", Some("stuck-offsets"), "Find out what the handlers wait for"),
    ("lag-none", None, "it keeps up"),
];

/// Starts a member with four handlers.
async fn running(member: GroupConsumerBuilder, time: Duration, fails: bool) -> GroupConsumer {
    let member = member.build().expect("the settings are valid");
    drop(member.spawn(NonZeroUsize::new(4).expect("not zero"), move |_| async move {
        sleep(time).await;
        if fails { Err(HandlerError::from(io::Error::other("no stock"))) } else { Ok(()) }
    }));
    member.start().await.unwrap_or_else(|error| panic!("{error}"));
    member
}

/// Sends twenty messages a second. No send waits for an earlier one: a slow broker would lower the rate, and
/// the members would keep up.
fn send_steadily(client: &Client) -> JoinSet<()> {
    let producer = client.producer("apache-suite").timeout(BUDGET).build().expect("the settings are valid");
    let mut task = JoinSet::new();
    task.spawn(async move {
        let mut ticks = interval(Duration::from_millis(50));
        let mut sends = JoinSet::new();
        for number in 0..u32::MAX {
            ticks.tick().await;
            let message = Message::new(TOPIC, "slow").with_sharding_key(HOT_KEY).expect("a valid key");
            let tag = if number % 11 == 0 { RARE_TAG } else { "common" };
            let message = message.with_tag(tag);
            let producer = producer.clone();
            sends.spawn(async move {
                producer.send_with(message, to(TOPIC, number % 2)).await.expect("a running broker");
            });
        }
    });
    task
}

fn to(topic: &str, id: u32) -> SendOptions {
    let mut options = SendOptions::default();
    options.queue = Some(MessageQueue::new(topic, "broker-a", id));
    options
}

/// `mqadmin` reads the reports of all three kinds of consumer.
async fn check_mqadmin(cluster: &Cluster, member: &GroupConsumer) {
    let mut admin = MqAdmin::start("5.5.0", cluster.namesrv());
    let clients = [client(cluster), client(cluster)];
    let pop = clients[0].pop_consumer("lag-others", TOPIC).build().expect("the settings are valid");
    let pull = clients[1].pull_consumer("lag-others", TOPIC).build().expect("the settings are valid");
    drop(pop.spawn(NonZeroUsize::MIN, async |_| Ok::<_, HandlerError>(())));
    drop(pull.spawn(NonZeroUsize::MIN, async |_| Ok::<_, HandlerError>(())));
    for (group, expected) in [("lag-slow", member.member_id()), ("lag-others", "\n2 ")] {
        let all = admin.shows(&["consumerStatus", "-g", group], &[expected, "Rebalance OK"]).await;
        assert!(!all.contains("Exception") && !all.contains("Different"), "{all}");
        let id =
            all.split_whitespace().find(|word| *word == expected || word.ends_with("@noshare")).expect(&all);
        admin.shows(&["consumerStatus", "-g", group, "-i", id], &["bottleneck : "]).await;
    }
    for client in clients {
        client.shutdown(BUDGET).await;
    }
}

/// The message at offset 8 of queue 0 hangs, in an unordered and in an ordered group. The operator pastes the
/// commands of the remedies.
async fn check_hung_message(cluster: &Cluster) {
    for (group, is_ordered) in [("lag-hung", false), ("lag-blocked", true)] {
        let connection = format!("-g {group} -n {} --timeout 20s", cluster.namesrv());
        let (_, described) = rmq::words(&format!("group describe --interval 0 {connection}")).await;
        let (_, doctor) = rmq::words(&format!("doctor --watch 1s --stuck-after 20s {connection}")).await;
        let commands = Vec::from_iter(described.split('`').filter_map(|part| part.strip_prefix("rmq ")));
        assert!(commands.iter().all(|command| doctor.contains(command)));
        assert_eq!([&described, &doctor].map(|it| it.contains("group reset")), [is_ordered; 2]);
        assert_eq!(rmq::words(commands[0]).await.0, Some(0));
        let by_hand = format!("group reset -t {TOPIC} --queue 0 --offset 9 {connection}");
        let (_, plan) = rmq::words(if is_ordered { commands[1] } else { &by_hand }).await;
        assert!(plan.contains("skips 1") && plan.contains("may repeat up to") != is_ordered);
    }
}

/// Starts a member whose handler hangs at the messages that `hangs` selects by queue and offset.
async fn hanging(member: GroupConsumerBuilder, hangs: fn(u32, i64) -> bool) -> GroupConsumer {
    let member = member.build().expect("the settings are valid");
    drop(member.spawn(NonZeroUsize::new(4).expect("not zero"), move |message: ReceivedMessage| async move {
        if hangs(message.queue().id(), message.queue_offset()) {
            std::future::pending::<()>().await;
        }
        Ok::<_, HandlerError>(())
    }));
    member.start().await.unwrap_or_else(|error| panic!("{error}"));
    member
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_of_one_queue_passes_one_message_at_version_five() {
    assert_one_message_is_passed(cluster_for_consumers()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_of_one_queue_passes_one_message_at_version_four() {
    assert_one_message_is_passed(cluster_of_version_four()).await;
}

/// Both queues of an ordered member are stuck at their second message, and one of them is moved past it.
async fn assert_one_message_is_passed(cluster: &Cluster) {
    let (name, client) = ("one-bad-row", client(cluster));
    cluster.create_topic(name, 2).expect("a running broker");
    let producer = client.producer("apache-suite").timeout(BUDGET).build().expect("the settings are valid");
    for id in [0, 1] {
        producer
            .send_batch(&vec![Message::new(name, "row"); 5], to(name, id))
            .await
            .expect("a running broker");
    }
    let member =
        client.group_consumer(name).subscribe(name, MessageFilter::All).start(QueuePosition::Earliest);
    let member = member.ordered().build().expect("the settings are valid");
    let (handled, mut calls) = watch::channel(Vec::new());
    drop(member.spawn(NonZeroUsize::MIN, move |message: ReceivedMessage| {
        let offset = message.queue_offset();
        handled.send_modify(|calls| calls.push((message.queue().id(), offset)));
        async move { if offset == 1 { Err("a bad row") } else { Ok(()) } }
    }));
    let mut wait_for = async |call, times| {
        let has_come = |calls: &Vec<_>| calls.iter().filter(|it| **it == call).count() >= times;
        timeout(RESTART, calls.wait_for(has_come)).await.expect("a call in time").expect("a handler").clone()
    };
    wait_for((0, 1), 3).await;
    wait_for((1, 1), 3).await;
    let mut options = ResetCheckOptions::default();
    options.brokers = BrokerSelection::Named(vec!["broker-a".into()]);
    let to = ResetPoint::Offset { queue_id: 1, offset: 2 };
    let outcomes = client.admin().timeout(BUDGET).reset_and_check(name, name, to, &options).await;
    let reset = outcomes.expect("a route").remove(0).result.expect("a running broker");
    assert!(matches!(reset.members[0].status, ResetStatus::Followed) && reset.queues.len() == 1, "{reset:?}");
    let before = wait_for((1, 4), 1).await.iter().filter(|call| **call == (0, 1)).count();
    let mut calls = wait_for((0, 1), before + 2).await;
    calls.retain(|(_, offset)| *offset != 1);
    calls.sort_unstable();
    assert_eq!(calls, [(0, 0), (1, 0), (1, 2), (1, 3), (1, 4)]);
    client.shutdown(BUDGET).await;
}

const TOPIC: &str = "behind";
const RARE_TAG: &str = "rare";
const HOT_KEY: &str = "customer-31337";
