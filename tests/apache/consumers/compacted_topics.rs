//! A compacted topic keeps its messages after the broker's main log has expired, but the broker reports the
//! main log's first offset.

use std::{collections::BTreeSet, time::Duration};

use rocketmq_client::{
    BrokerSelection, Client, Message, MessageFilter, QueuePosition, ResetPoint, StartPosition,
};
use rocketmq_tests::{any_consumer::AnyConsumer, apache::Cluster};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{sleep, timeout};

use crate::{
    pop::basics::send,
    support::{
        consumer_cases::{Case, Kind, for_all},
        rmq,
        setup::{BUDGET, RESTART, UPDATE_BROKER_CONFIG, client, cluster_of, serving_consumers},
    },
};

#[tokio::test]
async fn a_compacted_topic_is_read_whole_after_the_main_log_has_expired() {
    let cluster = expiring_cluster();
    let client = client(&cluster);
    let checks = [
        Check::Start(Kind::Group),
        Check::Start(Kind::Pull),
        Check::Start(Kind::Pop),
        Check::Broadcast,
        Check::Seek,
        Check::Read,
        Check::Reset(Kind::Group),
        Check::Reset(Kind::Pull),
    ];
    let mut topics = Vec::new();
    for (number, check) in checks.into_iter().enumerate() {
        for is_compacted in [true, false] {
            let kind = if let Check::Start(kind) | Check::Reset(kind) = check { kind } else { Kind::Pull };
            let name = format!("{}-{number}", if is_compacted { "compacted" } else { "ordinary" });
            let case = Case::new(&cluster, &name, kind);
            let create = if is_compacted { Cluster::create_compacted_topic } else { Cluster::create_topic };
            create(&cluster, &case.name, 1).unwrap();
            let sent = send(&client, keyed(&case.name, 0..50)).await;
            // The broker refuses POP's acks of messages before its main log.
            let is_readable = is_compacted && kind != Kind::Pop;
            topics.push((check, case, if is_readable { sent } else { BTreeSet::new() }));
        }
    }
    // Compaction removes the first messages of this queue, which is no loss either.
    let rewritten = Case::new(&cluster, "rewritten", Kind::Group);
    cluster.create_compacted_topic(&rewritten.name, 1).unwrap();
    send(&client, keyed(&rewritten.name, [0; 400])).await;
    cluster.create_topic("shrunk-ordinary", 2).unwrap();
    cluster.create_compacted_topic("shrunk-compacted", 2).unwrap();
    send(&client, [keyed("shrunk-ordinary", 0..4), keyed("shrunk-compacted", 0..4)].concat()).await;
    cluster.create_topic("filler", 1).unwrap();
    let filler = Message::new("filler", Vec::from_iter((0..600_000).map(|_| fastrand::u8(..))));
    send(&client, vec![filler; 2]).await;
    for case in topics.iter().map(|(_, case, _)| case).chain([&rewritten]) {
        timeout(RESTART, expiry(case)).await.expect("the deletion of the first file");
    }
    let page = client.admin().timeout(BUDGET).read_queue(&rewritten.queues().await[0], 0).await.unwrap();
    assert!(page.messages[0].as_ref().unwrap().queue_offset() > 0, "no compaction");
    topics.push((Check::Reset(Kind::Group), rewritten, BTreeSet::new()));

    for (_, case, stored) in &mut topics {
        stored.extend(send(&client, keyed(&case.name, [50])).await);
    }
    for (_, case, _) in topics.iter().filter(|(check, ..)| matches!(check, Check::Reset(_))) {
        cluster.create_group(&case.name).unwrap();
    }
    cluster.wait_for_index().unwrap();
    // The first call blocks while it looks for the program.
    drop(rmq::command());
    let log = LogSink::install();
    for_all(topics, async |(check, case, stored)| check.run(&cluster, &case, &stored).await).await;
    let mut moves = log.with_event("position_changed");
    moves.retain(|it| !it.fields["cause"].contains("reset"));
    assert!(moves.is_empty(), "{moves:?}");
    for (topic, read_queues) in [("shrunk-ordinary", 1), ("shrunk-compacted", 2)] {
        let (_, text) = run_rmq(&cluster, &format!("topic create -t {topic} --update --queues 1")).await;
        assert!(text.contains(&format!(" {read_queues}, write_queues 2 -> 1")), "{text}");
    }
    // A replica that acts for its master does not correct the offset of a pull.
    cluster.request(0, UPDATE_BROKER_CONFIG, &[], "brokerRole=SLAVE\nslaveReadEnable=true").unwrap();
    let (code, text) = run_rmq(&cluster, "message read -t ordinary-5-Pull").await;
    assert!(code == Some(0) && text.contains("offset 50"), "{text}");
}

/// A way to read a topic from its earliest message.
#[derive(Clone, Copy)]
enum Check {
    Start(Kind),
    Broadcast,
    Seek,
    Read,
    Reset(Kind),
}

impl Check {
    async fn run(self, cluster: &Cluster, case: &Case, stored: &BTreeSet<String>) {
        let (client, name, folder) = (case.client(), &*case.name, tempfile::tempdir().expect("a folder"));
        let member = client.group_consumer(name).subscribe(name, MessageFilter::All);
        let member = member.start(QueuePosition::Earliest);
        let pull = client.pull_consumer(name, name);
        let consumer = match self {
            Self::Start(Kind::Group) => member.build().map(AnyConsumer::Group),
            Self::Start(Kind::Pull) => pull.start(QueuePosition::Earliest).build().map(AnyConsumer::Pull),
            Self::Start(Kind::Pop) => {
                if name.starts_with("compacted") {
                    assert_pop_is_refused(cluster, case).await;
                }
                let pop = client.pop_consumer(name, name).ack_timeout(BUDGET);
                pop.start(StartPosition::Earliest).build().map(AnyConsumer::Pop)
            }
            Self::Broadcast => member.broadcast(folder.path().join("file")).build().map(AnyConsumer::Group),
            Self::Seek => {
                let queues = case.queues().await;
                pull.build().inspect(|it| it.seek(queues, QueuePosition::Earliest)).map(AnyConsumer::Pull)
            }
            Self::Read => {
                let (code, text) = run_rmq(cluster, &format!("message read -t {name}")).await;
                let missing = stored.iter().filter(|id| !text.contains(*id)).count();
                return assert_eq!((code, missing), (Some(0), 0), "{name}: message read");
            }
            Self::Reset(_) => {
                reset_to_earliest(cluster, &client, case).await;
                Ok(case.consumer(&client))
            }
        };
        let consumer = consumer.expect("valid settings");
        case.receive_all(&consumer, stored).await;
        if matches!(self, Self::Start(Kind::Group)) {
            // The broker cannot tell a running member of an offset before the main log.
            let (admin, brokers) = (client.admin().timeout(BUDGET), BrokerSelection::All);
            let plan = admin.plan_reset(name, name, ResetPoint::Earliest, &brokers).await;
            let plan = plan.expect("a running broker").remove(0).result;
            assert_eq!(plan.is_err(), name.starts_with("compacted"), "{plan:?}");
        }
        consumer.shutdown(BUDGET).await;
    }
}

/// A POP consumer fails for a new group, and after a reset to the earliest message. Follows its advice.
async fn assert_pop_is_refused(cluster: &Cluster, case: &Case) {
    let name = &*case.name;
    for to in ["earliest", "2000-01-01"] {
        let client = case.client();
        let pop =
            client.pop_consumer(name, name).start(StartPosition::Earliest).build().expect("valid settings");
        let error = timeout(RESTART, pop.receive()).await.expect("an error in time").expect_err("compacted");
        assert!(error.is_permanent() && error.to_string().contains("--to 2000-01-01"), "{error}");
        client.shutdown(BUDGET).await;
        cluster.create_group(name).expect("a running broker");
        let (code, text) =
            run_rmq(cluster, &format!("group reset -g {name} -t {name} --to {to} --yes")).await;
        assert_eq!(code, Some(0), "{text}");
    }
}

/// Resets a stopped group, for which an earlier reset is still pending.
async fn reset_to_earliest(cluster: &Cluster, client: &Client, case: &Case) {
    let name = &*case.name;
    let admin = client.admin().timeout(BUDGET);
    let earlier = admin.reset_offsets(name, name, ResetPoint::Latest, &BrokerSelection::All).await;
    earlier.expect("a running broker").remove(0).result.expect("a running broker");
    let (code, text) =
        run_rmq(cluster, &format!("group reset -g {name} -t {name} --to earliest --yes")).await;
    assert_eq!(code, Some(0), "{text}");
}

async fn run_rmq(cluster: &Cluster, line: &str) -> (Option<i32>, String) {
    rmq::words(&format!("{line} -n {} --timeout 20s", cluster.namesrv())).await
}

/// All files of the main log but the last one are deleted, from a minute after the start of the broker.
/// Compaction runs every few seconds, in queues with more than about 100 messages.
fn expiring_cluster() -> Cluster {
    let hours = Vec::from_iter((0..24).map(|hour| format!("{hour:02}"))).join(";");
    let broker = serving_consumers("broker-a")
        .with("mappedFileSizeCommitLog", "1048576")
        .with("fileReservedTime", "0")
        .with("deleteWhen", hours)
        .with("compactionCqMappedFileSize", "9200")
        .with("compactionMappedFileSize", "46000")
        .with("compactionScheduleInternal", "5000")
        .with("maxOffsetMapSize", "600000");
    cluster_of(broker)
}

fn keyed(topic: &str, keys: impl IntoIterator<Item = u8>) -> Vec<Message> {
    keys.into_iter().map(|key| Message::new(topic, "value").with_keys([format!("k{key}")])).collect()
}

async fn expiry(case: &Case) {
    let (offsets, queues) = (case.offsets(), case.queues().await);
    while offsets.earliest(queues.clone()).await.iter().any(|(_, first)| !matches!(first, Ok(1..))) {
        sleep(Duration::from_secs(1)).await;
    }
}
