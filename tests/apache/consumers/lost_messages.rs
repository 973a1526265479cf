//! What the checks for lost messages cost at real brokers, and where a consumer continues after a loss.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_client::{Client, Delay, Message, SendOptions};
use rocketmq_tests::apache::Cluster;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::starts::commit_at;
use crate::{
    pop::basics::PATIENCE,
    support::{
        consumer_cases::{Case, Kind, cases, for_all},
        relay::relayed_client,
        setup::{BUDGET, cluster_for_consumers, cluster_of_version_four},
    },
};

/// A client, and the number of its pulls of the topic of `case` whose fields `is_counted` accepts.
fn counting_pulls(
    cluster: &Cluster,
    case: &Case,
    is_counted: fn(&Value) -> bool,
) -> (Client, Arc<AtomicUsize>) {
    let (count, topic) = (Arc::new(AtomicUsize::new(0)), case.name.clone());
    let counter = Arc::clone(&count);
    let client = relayed_client(cluster, move |header: Value| {
        let fields = &header["extFields"];
        if header["code"] == PULL_MESSAGE && fields["topic"] == topic && is_counted(fields) {
            counter.fetch_add(1, Relaxed);
        }
        async move { header }
    });
    (client, count)
}

/// Version 4's timestamp search returns the nearest message, so it cannot distinguish a queue's first message
/// from a recreated queue.
#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_a_quiet_topic_are_not_read_again() {
    let clusters = [(cluster_for_consumers(), "quiet-5"), (cluster_of_version_four(), "quiet-4")];
    for_all(clusters, async |(cluster, name)| {
        let case = &cases(cluster, name, 1, &[Kind::Group])[0];
        let (client, looks) = counting_pulls(cluster, case, |pull| pull["maxMsgNums"] == "1");
        let consumer = case.started(case.consumer(&client)).await;
        // The start has looked for the first message of the empty queue.
        looks.store(0, Relaxed);
        for _ in 0..4 {
            case.receive_all(&consumer, &case.send(1).await).await;
            sleep(Duration::from_millis(5_500)).await;
        }
        let allowed = usize::from(name == "quiet-4");
        assert!(looks.load(Relaxed) <= allowed, "{name}: {looks:?} messages were read again");
    })
    .await;
}

/// Version 4 keeps the offsets of a topic that is deleted.
#[tokio::test(flavor = "multi_thread")]
async fn a_start_just_past_the_end_of_a_new_topic_gets_all_its_messages() {
    for (cluster, kinds) in [(cluster_for_consumers(), Kind::ALL), (cluster_of_version_four(), Kind::PULLING)]
    {
        for_all(&cases(cluster, "past-new-end", 1, kinds), async |case| {
            let sent = case.send(200).await;
            commit_at(cluster, 0, case, 210);
            case.receive_all(&case.consumer(&case.client()), &sent).await;
        })
        .await;
    }
}

/// Such messages keep the store host of their first record. A consumer that starts past the end recognises
/// them by these properties.
#[tokio::test(flavor = "multi_thread")]
async fn delayed_messages_and_transactions_show_that_they_were_stored_twice() {
    for (cluster, has_timers) in [(cluster_for_consumers(), true), (cluster_of_version_four(), false)] {
        let case = &cases(cluster, "stored-twice", 1, &[Kind::Group])[0];
        let consumer = case.started(case.consumer(&case.client())).await;
        let producer = case.client().producer("stored-twice").timeout(BUDGET).build().unwrap();
        let message = |property: &'static str| Message::new(&*case.name, property);
        let transaction = producer.begin_transaction(message("PGROUP"), SendOptions::default()).await;
        transaction.unwrap().commit().await.unwrap();
        producer.send(message("REAL_TOPIC").with_delay(Delay::Level(1))).await.unwrap();
        if has_timers {
            producer
                .send(message("TIMER_OUT_MS").with_delay(Delay::After(Duration::from_secs(2))))
                .await
                .unwrap();
        }
        for _ in 0..2 + usize::from(has_timers) {
            let received = timeout(PATIENCE, consumer.receive_and_ack()).await.unwrap().unwrap();
            assert!(received.property(str::from_utf8(received.body()).unwrap()).is_some(), "{received:?}");
        }
    }
}

#[cfg(feature = "slow")]
mod slow {
    use rocketmq_client::{MessageFilter, QueuePosition};
    use rocketmq_tests::{
        any_consumer::AnyConsumer,
        apache::{ClusterSpec, Member, wait_for},
    };

    use super::*;
    use crate::{
        pop::basics::send,
        support::setup::{RESTART, serving_consumers, start},
        topologies::failover::wait_for_replica,
    };

    /// The replica has run since before the first message, so only the store host of the records shows the
    /// election.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_start_after_an_election_gets_the_messages_of_the_new_master_and_no_older_ones() {
        let brokers = vec![serving_consumers("broker-a").with("allAckInSyncStateSet", "true"); 2];
        let mut cluster = start(ClusterSpec { has_controller: true, brokers, ..ClusterSpec::default() });
        let master = cluster.wait_until_in_sync("broker-a").unwrap_or_else(|error| panic!("{error}"));
        let cases =
            Vec::from_iter(["outlived", "quiet"].iter().flat_map(|name| cases(&cluster, name, 1, Kind::ALL)));
        for_all(&cases, async |case| {
            // The first copy from the master may have dropped the topic at the replica.
            cluster.create_topic(&case.name, 1).expect("running brokers");
            cluster.create_group(&case.name).expect("running brokers");
            case.send(100).await
        })
        .await;
        cluster.kill(Member::Broker(master)).expect("a running process");
        let elected = || match cluster.wait_for_master() {
            Ok(elected) if elected != master => Ok(elected),
            other => Err(format!("{other:?}")),
        };
        let elected = wait_for("another master", RESTART, elected).unwrap_or_else(|error| panic!("{error}"));
        for_all(&cases, async |case| {
            // As if the group had consumed five more messages, which the election has lost.
            let fields = [
                ("consumerGroup", &*case.name),
                ("topic", &case.name),
                ("queueId", "0"),
                ("commitOffset", "105"),
            ];
            cluster.request(elected, UPDATE_CONSUMER_OFFSET, &fields, "").expect("a running broker");
            let mut consumer = case.consumer(&case.client());
            if case.name.starts_with("quiet") {
                // No message has the new master as its store host yet.
                consumer = case.started(consumer).await;
                while case.committed().await == [Some(105)] {
                    sleep(Duration::from_millis(100)).await;
                }
            }
            let sent = case.send(3).await;
            assert_eq!(case.receive_all(&consumer, &sent).await, 0, "{}", case.name);
        })
        .await;
    }

    /// A replica with an empty store begins at the last file of its master's log.
    #[tokio::test(flavor = "multi_thread")]
    async fn an_old_backlog_that_a_new_replica_lacks_needs_no_more_pulls_than_without_it() {
        let master = serving_consumers("broker-a").with("slaveReadEnable", "true");
        let master =
            master.with("mappedFileSizeCommitLog", "1048576").with("accessMessageInMemoryMaxRatio", "0");
        let replica = master
            .clone()
            .with("brokerId", "1")
            .with("brokerRole", "SLAVE")
            .with("offsetCheckInSlave", "true");
        let mut cluster = start(ClusterSpec { brokers: vec![master, replica], ..ClusterSpec::default() });
        let case = &cases(&cluster, "old-backlog", 1, &[Kind::Group])[0];
        cluster.terminate(Member::Broker(1)).expect("a running process");
        let sent = send(&case.client(), vec![Message::new(&*case.name, vec![b'x'; 1_000]); 2_400]).await;
        cluster.restart(Member::Broker(1)).unwrap_or_else(|error| panic!("{error}"));
        wait_for_replica(&cluster);
        cluster.wait_for_index().expect("running brokers");

        let (client, pulls) = counting_pulls(&cluster, case, |_| true);
        let member = client.group_consumer(&*case.name).subscribe(&*case.name, MessageFilter::All);
        let member = member.start(QueuePosition::Earliest).max_pulls_per_queue(1).build().unwrap();
        case.receive_all(&AnyConsumer::Group(member), &sent).await;
        // A response contains eight messages if they are old.
        assert!(pulls.load(Relaxed) <= 2_400 / 8 + 10, "{pulls:?} pulls");
    }

    const UPDATE_CONSUMER_OFFSET: i32 = 15;
}

// From Apache's `RequestCode`.
const PULL_MESSAGE: i32 = 11;
