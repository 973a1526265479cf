//! Consumers at a master with a replica: reading there, and copying their offsets.

use std::time::Duration;

use rocketmq_client::{GroupDelivery, QueuePosition};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{Instant, sleep};

use super::{
    lost_messages::{OPTIONAL, restricted, warnings},
    resets::Processed,
};
use crate::support::{
    group_network::{Cluster, GROUP, logged, receive_all, started, within},
    network::COMMIT,
    sweep,
    values::{SECOND, queue},
    wall_clock::PausedWallClock,
};

fn with_replica(messages: usize) -> Cluster {
    let cluster = Cluster::with(1, messages);
    cluster.brokers().allows_skips = true;
    cluster.brokers().broker_mut("a").has_replica = true;
    cluster
}

/// Reads a backlog from a broker 10 ms away, and returns how long that takes.
async fn read_backlog(cluster: &Cluster, is_member: bool) -> Duration {
    let processed = Processed::by(&cluster.distant_host(), is_member, Duration::ZERO).await;
    let began = Instant::now();
    within(2 * SECOND, || processed.offsets().last() == Some(&(BACKLOG - 1))).await;
    let offsets = processed.offsets();
    assert!(offsets.iter().copied().eq(0..BACKLOG), "{} messages, up to {:?}", offsets.len(), offsets.last());
    began.elapsed()
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_new_replica_that_the_master_suggests_neither_slows_an_old_backlog_nor_skips_it() {
    let _wall_clock = PausedWallClock::enter();
    for (is_member, corrects_offsets) in [(true, false), (false, false), (true, true), (false, true)] {
        let [plain, suggesting] = [(); 2].map(|()| with_replica(BACKLOG as usize));
        suggesting.brokers().suggests_replicas = true;
        suggesting.brokers().replicas_correct_offsets = corrects_offsets;
        suggesting.brokers().queue(&queue(0)).replica_first = Some(BACKLOG as usize - 10);
        let without = read_backlog(&plain, is_member).await;
        let with = read_backlog(&suggesting, is_member).await;
        assert!(
            with <= without + Duration::from_millis(100),
            "{with:?}, and {without:?} without the replica"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_are_copied_to_a_replica_with_the_rights_of_java_and_not_past_its_end() {
    for fault in sweep::cases(OPTIONAL) {
        let cluster = with_replica(20);
        cluster.brokers().queue(&queue(0)).replica_end = Some(15);
        let _processed = Processed::by(&restricted(&cluster, fault), true, Duration::ZERO).await;
        sleep(30 * SECOND).await;
        assert_eq!(cluster.brokers().queue(&queue(0)).replica_committed, Some(15), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_offset_of_a_returning_master_does_not_undo_a_seek() {
    let cluster = with_replica(100);
    cluster.brokers().queue(&queue(0)).committed = Some(50);
    cluster.brokers().queue(&queue(0)).replica_committed = Some(40);
    cluster.brokers().stop_master("a");
    let consumer = cluster.host().client().build().unwrap().pull_consumer(GROUP, "orders").build().unwrap();
    assert_eq!(consumer.receive().await.unwrap().queue_offset(), 40);
    consumer.seek([queue(0)], QueuePosition::Offset(10));
    cluster.brokers().restart_master("a");
    sleep(60 * SECOND).await;
    assert_eq!((consumer.receive().await.unwrap().queue_offset(), cluster.committed(0)), (10, 10));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_replica_that_does_not_tell_its_end_gets_its_copies_and_one_warning() {
    let (log, cluster) = (LogSink::install(), with_replica(0));
    cluster.brokers().refuses_checks = true;
    let _processed = Processed::by(&restricted(&cluster, OPTIONAL[0]), true, Duration::ZERO).await;
    for _ in 0..3 {
        cluster.fill(&queue(0), 5);
        sleep(100 * SECOND).await;
    }
    assert_eq!(cluster.brokers().queue(&queue(0)).replica_committed, Some(15));
    assert_eq!(warnings(&log, "a replica does not tell where its queues end"), 1);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn copies_that_are_refused_get_one_warning() {
    let (log, cluster) = (LogSink::install(), with_replica(20));
    cluster.brokers().broker_mut("a").is_master_down = true;
    let host = cluster.host();
    host.fail(COMMIT, OPTIONAL[0]);
    let _processed = Processed::by(&host, false, SECOND).await;
    sleep(300 * SECOND).await;
    assert_eq!(warnings(&log, "offsets are not copied to a replica"), 1);
}

/// The copied offset is the replica's end offset, which the consumer never committed at the master.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_copy_that_an_elected_replica_names_is_no_reset() {
    let (log, cluster) = (LogSink::install(), with_replica(20));
    cluster.brokers().queue(&queue(0)).replica_end = Some(15);
    let processed = Processed::by(&cluster.host(), true, Duration::ZERO).await;
    sleep(30 * SECOND).await;
    processed.take();
    cluster.brokers().stop_master("a");
    sleep(SECOND).await;
    cluster.brokers().elect("a");
    cluster.fill(&queue(0), 8);
    sleep(60 * SECOND).await;
    assert_eq!(processed.offsets(), Vec::from_iter(15..23));
    assert!(logged(&log, "truncated") && !logged(&log, "\"reset\""));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_offset_of_a_returning_master_repeats_no_message() {
    let (log, cluster) = (LogSink::install(), with_replica(20));
    cluster.brokers().queue(&queue(0)).committed = Some(10);
    cluster.brokers().queue(&queue(0)).replica_committed = Some(5);
    cluster.brokers().stop_master("a");
    let consumer = started(cluster.member()).await;
    let mut deliveries = receive_all(&consumer).await;
    assert_eq!(deliveries.len(), 15);
    let slow = deliveries.remove(0);
    deliveries.into_iter().for_each(GroupDelivery::ack);
    cluster.brokers().restart_master("a");
    sleep(60 * SECOND).await;
    assert_eq!(receive_all(&consumer).await.len(), 0);
    assert!(logged(&log, "this consumer keeps its position"));
    slow.ack();
    assert!(within(10 * SECOND, || cluster.committed(0) == 20).await);
}

const BACKLOG: i64 = 4_000;
