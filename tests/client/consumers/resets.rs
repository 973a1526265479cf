//! Which stored offsets a consumer treats as a reset, and which only cause a warning.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{
    GroupConsumer, MessageConsumer, MessageDelivery, PullConsumer, QueuePosition, ReceiveError,
};
use rocketmq_transport::{Command, test_support::LogSink};
use tokio::time::sleep;

use crate::support::{
    group_brokers::{OFFSET_AT_TIME, VERSION_4_9_7},
    group_network::{Cluster, Fault, GROUP, Host, logged, started, within},
    network::{COMMIT, MS, lock},
    scripted_pulls::receive,
    sweep,
    values::{SECOND, number, queue},
};

/// The offsets that a consumer has processed so far.
#[derive(Clone, Default)]
pub(super) struct Processed(Arc<Mutex<Vec<i64>>>);

impl Processed {
    /// Lets a member, or else a pull consumer, process one message after the other in a task, each for
    /// `work`.
    pub(super) async fn by(host: &Host, is_member: bool, work: Duration) -> Self {
        Self::at(QueuePosition::Earliest, host, is_member, work).await
    }

    /// Like `by`, with the `start` position of a new group.
    async fn at(start: QueuePosition, host: &Host, is_member: bool, work: Duration) -> Self {
        if is_member {
            return Self::of::<GroupConsumer>(started(host.member().start(start)).await, work);
        }
        let builder = host.client().build().expect("valid settings").pull_consumer(GROUP, "orders");
        Self::of(builder.start(start).build().expect("valid settings"), work)
    }

    pub(super) fn of<C: MessageConsumer + 'static>(consumer: C, work: Duration) -> Self {
        let processed = Self::default();
        let offsets = Arc::clone(&processed.0);
        tokio::spawn(async move {
            loop {
                let delivery = match consumer.receive().await {
                    Err(ReceiveError::Closed) => return,
                    received => received.expect("no broker refuses the consumer"),
                };
                if !work.is_zero() {
                    sleep(work).await;
                }
                lock(&offsets).push(delivery.queue_offset());
                delivery.settle(Ok(())).await.expect("an ack");
            }
        });
        processed
    }

    pub(super) fn offsets(&self) -> Vec<i64> {
        lock(&self.0).clone()
    }

    /// Forgets the offsets so far, and returns them.
    pub(super) fn take(&self) -> Vec<i64> {
        std::mem::take(&mut lock(&self.0))
    }
}

fn cluster(messages: usize) -> Cluster {
    let cluster = Cluster::with(1, messages);
    cluster.brokers().allows_skips = true;
    cluster
}

/// The broker keeps the last commit from before the outage, during which the consumer attempts over a
/// thousand more commits.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_restart_of_the_broker_is_no_reset_however_long_it_takes() {
    for (is_member, work, outage) in sweep::cases([(true, 100, 84), (false, 100, 84), (false, 1_500, 1_400)])
    {
        let (log, cluster) = (LogSink::install(), cluster(1_000));
        let processed = Processed::by(&cluster.host(), is_member, work * MS).await;
        assert!(within(20 * SECOND, || cluster.committed(0) > 0).await);
        cluster.brokers().stop_master("a");
        sleep(outage * SECOND).await;
        cluster.brokers().restart_master("a");
        sleep(1_200 * work * MS).await;
        assert!(!logged(&log, "reset"), "member: {is_member}");
        assert_eq!(processed.offsets().len(), 1_000, "member: {is_member}");
        assert_eq!(cluster.committed(0), 1_000);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_old_commit_that_the_broker_returns_to_is_no_reset_and_gets_a_warning() {
    for is_member in [true, false] {
        let (log, cluster) = (LogSink::install(), cluster(600));
        let processed = Processed::by(&cluster.host(), is_member, SECOND).await;
        assert!(within(20 * SECOND, || cluster.committed(0) > 0).await);
        let saved = cluster.committed(0);
        sleep(500 * SECOND).await;
        cluster.brokers().stop_master("a");
        sleep(SECOND).await;
        cluster.brokers().queue(&queue(0)).committed = Some(saved);
        cluster.brokers().restart_master("a");
        sleep(200 * SECOND).await;
        assert_eq!((processed.offsets().len(), cluster.committed(0)), (600, 600), "member: {is_member}");
        assert!(logged(&log, "the broker has gone back to an earlier commit"));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_commit_that_arrives_after_later_ones_is_no_reset() {
    for is_member in [true, false] {
        let cluster = cluster(60);
        let host = cluster.host();
        let processed = Processed::by(&host, is_member, SECOND).await;
        sleep(2 * SECOND).await;
        // A member also commits its retry queue.
        let of_orders = |commit: &Command| commit.field("topic").as_deref() == Some("orders");
        let commits = || Vec::from_iter(host.seen(COMMIT).into_iter().filter(of_orders));
        let before = commits().len();
        host.fail(COMMIT, Fault::Lose);
        assert!(within(10 * SECOND, || commits().len() > before).await);
        let late = number(&commits()[before], "commitOffset") as usize;
        host.heal();
        host.cut();
        assert!(within(20 * SECOND, || cluster.committed(0) > late + 5).await);
        sleep(10 * MS).await;
        cluster.brokers().queue(&queue(0)).committed = Some(late);
        sleep(100 * SECOND).await;
        assert_eq!(processed.offsets(), Vec::from_iter(0..60), "member: {is_member}");
    }
}

/// The broker reports the reset to a pull whose connection has closed, or forgets it in a restart. Only the
/// stored offset reveals the reset.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_reset_that_no_pull_of_a_running_consumer_is_told_gets_a_warning() {
    for (is_member, restarts) in [(true, false), (true, true), (false, false), (false, true)] {
        let (log, cluster) = (LogSink::install(), cluster(100));
        let host = cluster.host();
        let processed = Processed::by(&host, is_member, Duration::ZERO).await;
        sleep(100 * SECOND).await;
        assert_eq!(processed.take().len(), 100);
        host.crash();
        cluster.brokers().store_reset(&queue(0), 90);
        if restarts {
            cluster.brokers().stop_master("a");
            sleep(SECOND).await;
            cluster.brokers().restart_master("a");
        }
        sleep(50 * SECOND).await;
        assert_eq!(cluster.brokers().queue(&queue(0)).reset, None);
        host.path().refuses_connections = false;
        sleep(60 * SECOND).await;
        assert_eq!((processed.offsets().len(), cluster.committed(0)), (0, 100));
        assert!(logged(&log, "repeat a reset"), "member: {is_member}, restart: {restarts}");
    }
}

/// A Java member does not wait at a hand-over, and commits after the next owner has begun.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_late_commit_of_the_previous_owner_repeats_nothing() {
    for (is_member, late) in [(true, 20), (true, 23), (false, 23)] {
        let (log, cluster) = (LogSink::install(), cluster(100));
        cluster.brokers().queue(&queue(0)).committed = Some(20);
        let processed = Processed::by(&cluster.host(), is_member, 200 * MS).await;
        assert!(within(20 * SECOND, || cluster.committed(0) > 30).await);
        cluster.brokers().queue(&queue(0)).committed = Some(late);
        sleep(100 * SECOND).await;
        assert_eq!(processed.offsets(), Vec::from_iter(20..100), "member: {is_member}");
        assert!(!logged(&log, "continues at another offset"));
        assert!(logged(&log, "another consumer may have committed"));
    }
}

/// Such an offset can come from a reset that a previous owner's pull consumed, a late commit, or another
/// consumer's start position.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_stored_offset_below_the_start_is_followed_for_one_hold_time() {
    for is_member in [true, false] {
        for (delay, repeats) in
            [(100 * MS, true), (6 * SECOND, true), (28 * SECOND, true), (40 * SECOND, false)]
        {
            let (log, cluster) = (LogSink::install(), cluster(10));
            cluster.brokers().queue(&queue(0)).first = 2;
            let processed = Processed::at(QueuePosition::Latest, &cluster.host(), is_member, MS).await;
            assert!(within(SECOND, || cluster.committed(0) == 10).await);
            sleep(delay).await;
            cluster.fill(&queue(0), 2);
            assert!(within(SECOND, || processed.offsets() == [10, 11]).await);
            cluster.brokers().queue(&queue(0)).committed = Some(9);
            sleep(60 * SECOND).await;
            let expected = if repeats { vec![10, 11, 9, 10, 11] } else { vec![10, 11] };
            assert_eq!(processed.offsets(), expected, "member: {is_member}, delay: {delay:?}");
            assert_eq!(logged(&log, "continues at another offset"), repeats);
            assert_eq!(cluster.committed(0), 12);
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_later_stored_offset_skips_nothing_and_gets_a_warning() {
    for is_member in [true, false] {
        let (log, cluster) = (LogSink::install(), cluster(100));
        let processed = Processed::by(&cluster.host(), is_member, SECOND).await;
        sleep(SECOND).await;
        cluster.brokers().queue(&queue(0)).committed = Some(90);
        sleep(120 * SECOND).await;
        assert_eq!(processed.offsets(), Vec::from_iter(0..100), "member: {is_member}");
        assert!(logged(&log, "the broker has a later offset"));
    }
}

/// Version 4 sends a reset to the members, and the operator's tool also commits it. A member can see either
/// of them first.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_reset_that_is_both_sent_and_stored_is_followed_once() {
    for is_stored_first in [true, false] {
        let cluster = cluster(90);
        sleep(SECOND).await;
        cluster.fill(&queue(0), 10);
        cluster.brokers().version = Some(VERSION_4_9_7);
        cluster.brokers().queue(&queue(0)).committed = Some(100);
        let host = cluster.host();
        let processed = Processed::by(&host, true, Duration::ZERO).await;
        // The member reads the stored offset 3 s after its start.
        sleep(2_600 * MS).await;
        host.fail(OFFSET_AT_TIME, Fault::Delay(800 * MS));
        let time_ms = cluster.brokers().log[90].stored_ms;
        cluster.brokers().announce_reset_by_time(&queue(0), 90, time_ms);
        if !is_stored_first {
            sleep(8 * SECOND).await;
        }
        cluster.brokers().queue(&queue(0)).committed = Some(90);
        sleep(60 * SECOND).await;
        assert_eq!(processed.offsets(), Vec::from_iter(90..100), "stored first: {is_stored_first}");
    }
}

/// A pull consumer that has begun at offset 20 and acked that message. It has not committed yet, and the
/// broker holds its pull.
async fn with_one_ack() -> (Cluster, Host, PullConsumer) {
    let cluster = cluster(30);
    cluster.brokers().queue(&queue(0)).committed = Some(20);
    let host = cluster.host();
    let client = host.client().build().expect("valid settings");
    let consumer = client.pull_consumer(GROUP, "orders").build().expect("valid settings");
    receive(&consumer).await.ack();
    sleep(SECOND).await;
    (cluster, host, consumer)
}

/// A pull consumer with an uncommitted offset, at a broker with a reset to offset 5 that no pull has
/// reported.
async fn with_unnoticed_reset() -> (Cluster, PullConsumer) {
    let (cluster, _, consumer) = with_one_ack().await;
    // For 35 s after its start, a consumer reads the stored offset before each commit, and would find the
    // reset there.
    sleep(52 * SECOND).await;
    receive(&consumer).await.ack();
    cluster.brokers().store_reset(&queue(0), 5);
    (cluster, consumer)
}

/// A shutdown resends the last commit, even though the offset has not changed.
#[tokio::test(start_paused = true)]
async fn a_shutdown_keeps_a_reset_that_only_shows_in_the_stored_offset() {
    let (cluster, _host, consumer) = with_one_ack().await;
    consumer.commit().await.into_complete().unwrap();
    cluster.brokers().queue(&queue(0)).committed = Some(5);
    consumer.shutdown(10 * SECOND).await;
    assert_eq!(cluster.committed(0), 5);
}

#[tokio::test(start_paused = true)]
async fn a_reset_for_which_the_broker_ignores_a_commit_is_followed_at_once() {
    let (_cluster, consumer) = with_unnoticed_reset().await;
    consumer.commit().await.into_complete().unwrap_err();
    assert_eq!(receive(&consumer).await.queue_offset(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_reset_for_which_the_broker_ignores_the_last_commit_is_left_to_the_next_consumer() {
    let (cluster, consumer) = with_unnoticed_reset().await;
    assert_eq!(consumer.shutdown(10 * SECOND).await.uncommitted, 0);
    assert_eq!(cluster.brokers().queue(&queue(0)).reset, Some(5));
}

#[tokio::test(start_paused = true)]
async fn the_offset_of_a_failed_commit_is_unexpected_only_if_the_broker_has_refused_that_commit() {
    for (fault, warns) in sweep::cases([(Fault::Refuse(16, "forbidden"), true), (Fault::Lose, false)]) {
        let log = LogSink::install();
        let (cluster, host, consumer) = with_one_ack().await;
        host.fail(COMMIT, fault);
        let second = receive(&consumer).await;
        consumer.commit().await.into_complete().unwrap_err();
        second.ack();
        cluster.brokers().queue(&queue(0)).committed = Some(21);
        host.heal();
        sleep(60 * SECOND).await;
        assert_eq!((receive(&consumer).await.queue_offset(), cluster.committed(0)), (22, 22));
        assert_eq!(logged(&log, "repeat a reset"), warns, "{fault:?}");
    }
}

/// The broker loses its last commits and its locks. A Java member is back first, begins at the saved offset,
/// and commits.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_commit_of_another_member_after_a_crash_of_the_broker_is_no_reset() {
    let cluster = cluster(600);
    let processed = Processed::by(&cluster.host(), true, 200 * MS).await;
    sleep(60 * SECOND).await;
    let saved = cluster.committed(0);
    assert!(within(10 * SECOND, || cluster.committed(0) > saved).await);
    cluster.brokers().stop_master("a");
    sleep(SECOND).await;
    cluster.brokers().queue(&queue(0)).committed = Some(saved + 1);
    cluster.brokers().restart_master("a");
    sleep(120 * SECOND).await;
    assert_eq!(processed.offsets(), Vec::from_iter(0..600));
}
