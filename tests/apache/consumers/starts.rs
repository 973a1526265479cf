//! Where consumers begin in a queue: a group gets every stored message, or with `Latest` every message from
//! its first start on.

use rocketmq_client::{AllocationStrategy, Client, MessageFilter, MessageQueue, QueuePosition};
use rocketmq_tests::{any_consumer::AnyConsumer, apache::Cluster};
use rocketmq_transport::{Code, Request, RequestDeadline, Transport, TransportConfig, test_support::LogSink};
use serde_json::{Value, json};
use tracing::Level;

use crate::support::{
    consumer_cases::{Case, Kind, cases, for_all},
    relay::relayed_client,
    setup::{BUDGET, ChangedSetting, cluster_for_consumers, cluster_of_version_four, pair},
};

/// An existing group looks the same if its offsets are all at a broker that is missing from the route.
#[tokio::test(flavor = "multi_thread")]
async fn by_default_a_group_without_a_visible_offset_skips_no_stored_message() {
    for (cluster, kinds) in [(cluster_for_consumers(), Kind::ALL), (cluster_of_version_four(), Kind::PULLING)]
    {
        for_all(&cases(cluster, "default-start", 2, kinds), async |case| {
            let sent = case.send(20).await;
            let consumer = case.started(case.consumer(&client_with_old_queues(cluster))).await;
            case.receive_all(&consumer, &sent).await;
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_queues_that_were_added_under_a_stopped_group_are_read_from_their_first_message() {
    let cluster = cluster_for_consumers();
    for_all(&cases(cluster, "added", 2, Kind::ALL), async |case| {
        consume_and_stop(case, &case.client()).await;
        cluster.create_topic(&case.name, 4).expect("a running broker");
        let sent = case.send(10).await;
        case.receive_all(&case.at_latest(&client_with_old_queues(cluster)), &sent).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_skips_what_a_young_topic_stores_and_nothing_later() {
    for (cluster, kinds) in [(cluster_for_consumers(), Kind::ALL), (cluster_of_version_four(), Kind::PULLING)]
    {
        for_all(&cases(cluster, "young", 2, kinds), async |case| {
            case.send(10).await;
            cluster.wait_for_index().expect("a running broker");
            let consumer = case.started(case.at_latest(&case.client())).await;
            assert_eq!(case.committed().await, [Some(10); 2], "{}", case.name);
            let sent = case.send(2).await;
            assert_eq!(case.receive_all(&consumer, &sent).await, 0, "{}: old messages", case.name);
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn beside_a_member_of_another_library_latest_skips_nothing_in_a_young_topic() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        let case = &cases(cluster, "young-beside", 2, &[Kind::Group])[0];
        case.send(10).await;
        cluster.wait_for_index().expect("a running broker");
        let member = json!({
            "groupName": case.name, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_LAST_OFFSET",
            "subscriptionDataSet": [{ "topic": case.name, "subString": "*", "subVersion": 1 }]
        });
        let body = json!({ "clientID": "10.0.0.9@java", "consumerDataSet": [member] }).to_string().into();
        let route = case.client().admin().timeout(BUDGET).route(&case.name).await.expect("a topic");
        let master = route[0].master.as_ref().expect("a master").parse().expect("an address");
        let other = Transport::new(TransportConfig::default()).expect("valid settings");
        let heartbeat = Request { code: Code(HEART_BEAT), header: &(), body };
        other.call(&master, heartbeat, RequestDeadline::after(BUDGET)).await.expect("a running broker");
        let _consumer = case.started(with_fewest_queues(case, &case.client())).await;
        assert_eq!(case.committed().await, [Some(0); 2], "{}", case.name);
    }
}

#[tokio::test]
async fn the_first_consumer_of_a_group_stores_the_end_of_every_old_queue_and_says_what_it_passes() {
    let (cluster, log) = (pair().lock().await, LogSink::install());
    let _old =
        [0, 1].map(|broker| ChangedSetting::new(&cluster, broker, "initPopOffsetByCheckMsgInMem", false));
    for_all(&cases(&cluster, "first-start", 2, Kind::ALL), async |case| {
        case.send(10).await;
        let client = client_with_old_queues(&cluster);
        let first = case.started(with_fewest_queues(case, &client)).await;
        assert_eq!(case.committed().await, [Some(10); 4], "{}", case.name);
        assert_eq!(passed(&log, case), 40, "{}", case.name);
        first.shutdown(BUDGET).await;

        let sent = case.send(1).await;
        let second = case.at_latest(&client_with_old_queues(&cluster));
        assert_eq!(case.receive_all(&second, &sent).await, 0, "{}: old messages", case.name);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_created_again_and_outgrows_the_offset_of_a_held_pull_is_read_from_its_start() {
    let clusters = [(cluster_for_consumers(), "recreated-5"), (cluster_of_version_four(), "recreated-4")];
    for_all(clusters, async |(cluster, name)| {
        for_all(&cases(cluster, name, 1, Kind::PULLING), async |case| {
            let consumer = case.started(case.consumer(&case.client())).await;
            case.receive_all(&consumer, &case.send(5).await).await;
            cluster
                .request(0, DELETE_TOPIC_IN_BROKER, &[("topic", &case.name)], "")
                .expect("a running broker");
            cluster.create_topic(&case.name, 1).expect("a running broker");
            case.receive_all(&consumer, &case.send(8).await).await;
        })
        .await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offset_past_the_end_skips_nothing_that_the_broker_has_stored_since_its_boot() {
    let cluster = cluster_for_consumers();
    for_all(&cases(cluster, "past-the-end", 1, Kind::ALL), async |case| {
        let sent = case.send(20).await;
        commit_at(cluster, 0, case, 22);
        case.receive_all(&case.consumer(&case.client()), &sent).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_right_after_a_seek_to_the_first_message_moves_the_group() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        let case = &cases(cluster, "sought", 1, &[Kind::Pull])[0];
        case.send(10).await;
        for position in [QueuePosition::Earliest, QueuePosition::Offset(0)] {
            commit_at(cluster, 0, case, 10);
            let consumer = case.client().pull_consumer(&*case.name, &*case.name).build().unwrap();
            consumer.seek(case.queues().await, position);
            consumer.commit().await.into_complete().unwrap();
            assert_eq!(case.committed().await, [Some(0)], "{position:?}");
            consumer.shutdown(BUDGET).await;
        }
    }
}

/// A client to which brokers respond as if all queues were old: they never return 0 for a group without an
/// offset.
///
/// Version 5 does that by itself only if the first message has expired or has left the page cache, which no
/// setting brings about at once.
fn client_with_old_queues(cluster: &Cluster) -> Client {
    relayed_client(cluster, async |mut header: Value| {
        if header["code"] == QUERY_CONSUMER_OFFSET {
            header["extFields"]["setZeroIfNotFound"] = "false".into();
        }
        header
    })
}

/// Starts the group, lets it consume five messages of each queue, and stops it.
async fn consume_and_stop(case: &Case, client: &Client) {
    let consumer = case.started(case.at_latest(client)).await;
    case.receive_all(&consumer, &case.send(5).await).await;
    consumer.shutdown(BUDGET).await;
}

/// A group consumer is assigned no queue. The other kinds of consumer read all queues.
fn with_fewest_queues(case: &Case, client: &Client) -> AnyConsumer {
    let name = &*case.name;
    match case.kind {
        Kind::Group => {
            let member = client.group_consumer(name).subscribe(name, MessageFilter::All);
            AnyConsumer::Group(
                member.start(QueuePosition::Latest).strategy(NoQueues).build().expect("valid settings"),
            )
        }
        Kind::Pull | Kind::Pop => case.at_latest(client),
    }
}

struct NoQueues;

impl AllocationStrategy for NoQueues {
    fn allocate(&self, _: &str, _: &[String], _: &[MessageQueue]) -> Vec<MessageQueue> {
        Vec::new()
    }
}

/// The number of messages that `case` skipped at startup, according to its warnings.
fn passed(log: &LogSink, case: &Case) -> u64 {
    let lines = log.with_message("a start passes stored messages").into_iter();
    lines
        .filter(|line| line.level == Level::WARN && line.fields.values().any(|it| it.contains(&case.name)))
        .map(|line| line.fields["passed"].parse::<u64>().expect("a number"))
        .sum()
}

/// Commits `offset` for the first queue at one broker alone, as Java's consumers do.
pub(super) fn commit_at(cluster: &Cluster, broker: usize, case: &Case, offset: i64) {
    let (name, offset) = (&*case.name, offset.to_string());
    cluster.create_group(name).expect("running brokers");
    let fields = [("consumerGroup", name), ("topic", name), ("queueId", "0"), ("commitOffset", &offset)];
    cluster.request(broker, UPDATE_CONSUMER_OFFSET, &fields, "").expect("a running broker");
}

#[cfg(feature = "slow")]
mod slow {
    use std::time::Duration;

    use rocketmq_client::Message;
    use rocketmq_tests::apache::{ClusterSpec, Member, wait_for};
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::{
        pop::basics::{PATIENCE, send},
        pull::basics::next,
        support::{
            applications::pull_from_start,
            setup::{BUDGET, RESTART, client, cluster_of, serving_consumers, start},
        },
        topologies::failover::{master_and_replica, wait_for_replica},
    };

    #[tokio::test(flavor = "multi_thread")]
    async fn added_queues_whose_first_messages_have_expired_are_read_from_their_first_stored_one() {
        // All files of the log but the last one are deleted, from a minute after the start of the broker.
        let hours = Vec::from_iter((0..24).map(|hour| format!("{hour:02}"))).join(";");
        let broker = serving_consumers("broker-a").with("mappedFileSizeCommitLog", "1048576");
        let cluster = cluster_of(broker.with("fileReservedTime", "0").with("deleteWhen", hours));
        let cases = cases(&cluster, "expired", 2, Kind::ALL);
        for_all(&cases, async |case| {
            consume_and_stop(case, &case.client()).await;
            cluster.create_topic(&case.name, 4).expect("a running broker");
            case.send(1).await;
        })
        .await;
        cluster.create_topic("filler", 1).expect("a running broker");
        let filler = Message::new("filler", Vec::from_iter((0..600_000).map(|_| fastrand::u8(..))));
        send(&client(&cluster), vec![filler; 2]).await;
        for_all(&cases, async |case| {
            timeout(RESTART, first_messages_expired(case)).await.expect("the deletion of the first file");
            let sent = case.send(10).await;
            case.receive_all(&case.at_latest(&case.client()), &sent).await;
        })
        .await;
    }

    async fn first_messages_expired(case: &Case) {
        let (offsets, queues) = (case.offsets(), case.queues().await);
        while offsets.earliest(queues.clone()).await.iter().any(|(_, first)| !matches!(first, Ok(1..))) {
            sleep(Duration::from_secs(1)).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_consumer_that_finds_no_offset_at_the_replica_waits_for_the_master_and_repeats_nothing() {
        let (mut cluster, cases) = consumed_at_stopped_master(Kind::ALL, None).await;
        let consumers = for_all(&cases, async |case| {
            let (consumer, mut repeated) = (case.consumer(&case.client()), 0);
            while let Ok(received) = timeout(Duration::from_secs(10), consumer.receive_and_ack()).await {
                received.unwrap_or_else(|error| panic!("{}: {error}", case.name));
                repeated += 1;
            }
            assert_eq!(repeated, 0, "{}: repeated from the replica", case.name);
            (case, consumer)
        })
        .await;
        restart_first_broker(&mut cluster);
        for_all(consumers, async |(case, consumer)| {
            assert_eq!(case.receive_all(&consumer, &case.send(1).await).await, 0, "{}: repeated", case.name);
            consumer.shutdown(BUDGET).await;
            assert!(case.committed().await[0] >= Some(40), "{}", case.name);
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_outdated_offset_of_the_replica_does_not_set_the_master_back() {
        let (mut cluster, cases) = consumed_at_stopped_master(Kind::PULLING, Some(10)).await;
        let consumers = for_all(&cases, async |case| {
            let client = case.client();
            let consumer = case.consumer(&client);
            timeout(PATIENCE, consumer.receive_and_ack())
                .await
                .expect("a message in time")
                .expect("a running replica");
            (case, client, consumer)
        })
        .await;
        restart_first_broker(&mut cluster);
        for_all(consumers, async |(case, client, consumer)| {
            // After this send, the client knows that the master is back.
            case.send_to(&client, &case.queues().await, 1).await;
            consumer.shutdown(BUDGET).await;
            assert_eq!(case.committed().await, [Some(40)], "{}", case.name);
        })
        .await;
    }

    /// Each group has consumed all 40 messages of its queue, which only the stopped master knows. The replica
    /// has the messages.
    async fn consumed_at_stopped_master(kinds: &[Kind], at_replica: Option<i64>) -> (Cluster, Vec<Case>) {
        let mut cluster = master_and_replica();
        let cases = cases(&cluster, "masterless", 1, kinds);
        for_all(&cases, async |case| case.send(40).await).await;
        // A replica of version 5.5.0 cannot parse the offsets of a master that has served a pull, so it does
        // not copy them.
        let other =
            pull_from_start(&client(&cluster), "other", &cases[0].name).build().expect("valid settings");
        next(&other).await.ack();
        other.shutdown(BUDGET).await;
        for case in &cases {
            // The replica drops a topic that was created while it was copying those of the master.
            cluster.create_topic(&case.name, 1).expect("running brokers");
            commit_at(&cluster, 0, case, 40);
            if let Some(offset) = at_replica {
                commit_at(&cluster, 1, case, offset);
            }
        }
        wait_for_replica(&cluster);
        cluster.terminate(Member::Broker(0)).expect("a running process");
        (cluster, cases)
    }

    fn restart_first_broker(cluster: &mut Cluster) {
        cluster.restart(Member::Broker(0)).unwrap_or_else(|error| panic!("{error}"));
        cluster.wait_for_index().expect("running brokers");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_rollout_of_more_than_a_minute_that_adds_an_old_topic_delivers_only_its_new_messages() {
        let cluster = cluster_for_consumers();
        let case = &cases(cluster, "rollout", 4, &[Kind::Group])[0];
        case.send(100).await;
        cluster.create_topic("before-rollout", 4).expect("a running broker");
        let member = |client: Client| {
            client
                .group_consumer(&*case.name)
                .subscribe("before-rollout", MessageFilter::All)
                .start(QueuePosition::Latest)
        };
        let old = case.started(AnyConsumer::Group(member(case.client()).build().unwrap())).await;
        let new = member(client_with_old_queues(cluster)).subscribe(&*case.name, MessageFilter::All);
        let new = case.started(AnyConsumer::Group(new.build().unwrap())).await;
        // Half of the queues are assigned to the old member, which does not read them.
        let sent = case.send(5).await;
        sleep(Duration::from_secs(61)).await;
        old.shutdown(BUDGET).await;
        assert_eq!(case.receive_all(&new, &sent).await, 0, "old messages");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stopped_group_does_not_look_new_at_the_master_that_a_controller_elects() {
        let broker = serving_consumers("broker-a").with("allAckInSyncStateSet", "true");
        let brokers = vec![broker.with("initPopOffsetByCheckMsgInMem", "false"); 2];
        let mut cluster = start(ClusterSpec { has_controller: true, brokers, ..ClusterSpec::default() });
        let master = cluster.wait_until_in_sync("broker-a").unwrap_or_else(|error| panic!("{error}"));
        let cases = cases(&cluster, "elected", 2, Kind::ALL);
        let backlogs = for_all(&cases, async |case| {
            // The replica takes an offset only if it has the group and the topic. Its first copy from the
            // master may have dropped that.
            cluster.create_topic(&case.name, 2).expect("running brokers");
            cluster.create_group(&case.name).expect("running brokers");
            consume_and_stop(case, &case.client()).await;
            (case, case.send(10).await)
        })
        .await;
        cluster.kill(Member::Broker(master)).expect("a running process");
        let elected = || match cluster.wait_for_master() {
            Ok(elected) if elected != master => Ok(()),
            other => Err(format!("{other:?}")),
        };
        wait_for("another master", RESTART, elected).unwrap_or_else(|error| panic!("{error}"));
        for_all(backlogs, async |(case, backlog)| {
            case.receive_all(&case.at_latest(&client_with_old_queues(&cluster)), &backlog).await;
        })
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn after_a_crash_that_lost_consumed_messages_a_start_gets_those_in_their_place_and_no_older_ones() {
        let mut cluster = cluster_of(serving_consumers("broker-a"));
        let cases = cases(&cluster, "crashed", 1, Kind::ALL);
        for_all(&cases, async |case| case.send(40).await).await;
        restart_first_broker(&mut cluster);
        for_all(&cases, async |case| {
            // As if the group had consumed eight more messages, which the crash has lost.
            commit_at(&cluster, 0, case, 48);
            let sent = case.send(5).await;
            let others = case.receive_all(&case.consumer(&case.client()), &sent).await;
            assert_eq!(others, 0, "{}: messages from before the crash", case.name);
        })
        .await;
    }
}

// Names from Apache's `RequestCode`.
const QUERY_CONSUMER_OFFSET: i32 = 14;
const UPDATE_CONSUMER_OFFSET: i32 = 15;
const HEART_BEAT: i32 = 34;
const DELETE_TOPIC_IN_BROKER: i32 = 215;
