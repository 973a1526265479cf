//! When a member of a group commits, and what lets its offset pass a message.

use std::fs;

use rocketmq_client::QueuePosition;
use tempfile::TempDir;
use tokio::time::sleep;

use crate::support::{
    group_network::{Cluster, Fault, Host, ack_all, owned, receive, receive_all, run, started, within},
    network::{COMMIT, MS, SEND},
    sweep,
    values::{SECOND, queue},
};

const REFUSE: Fault = Fault::Refuse(16, "no permission");

/// The number of commits for `orders`.
fn commits(host: &Host) -> usize {
    host.seen(COMMIT).iter().filter(|it| it.field("topic").is_some_and(|topic| topic == "orders")).count()
}

/// Adds a member that gets queue 0.
fn join(cluster: &Cluster) {
    cluster.brokers().other_members.push("0@java".into());
    cluster.brokers().notify("a");
}

#[tokio::test(start_paused = true)]
async fn an_offset_is_committed_once_in_each_interval_and_once_a_second_while_that_fails() {
    let cluster = Cluster::with(1, 1);
    let host = cluster.host();
    let consumer = started(host.member().commit_interval(5 * SECOND)).await;
    receive(&consumer).await.ack();
    assert!(within(6 * SECOND, || cluster.committed(0) == 1).await);
    let before = commits(&host);
    sleep(10_500 * MS).await;
    assert_eq!(commits(&host) - before, 2);
    host.fail(COMMIT, REFUSE);
    sleep(7 * SECOND).await;
    assert_eq!(commits(&host) - before, 2 + 3);
}

#[tokio::test(start_paused = true)]
async fn an_idle_broadcasting_member_does_not_write_its_file_again() {
    let folder = TempDir::new().unwrap();
    let (cluster, file) = (Cluster::with(1, 1), folder.path().join("offsets"));
    let consumer = started(cluster.member().start(QueuePosition::Earliest).broadcast(&file)).await;
    receive(&consumer).await.ack();
    sleep(2 * SECOND).await;
    // Any further write would recreate the file.
    fs::remove_file(&file).unwrap();
    sleep(70 * SECOND).await;
    assert!(!file.exists());
}

#[tokio::test(start_paused = true)]
async fn the_start_of_a_new_group_is_committed_before_the_call_returns() {
    let host = Cluster::with(1, 0).host();
    let _consumer = started(host.member().start(QueuePosition::Latest)).await;
    assert_eq!(commits(&host), 1);
}

#[tokio::test(start_paused = true)]
async fn only_the_queue_that_is_given_up_is_committed_at_once() {
    let cluster = Cluster::with(2, 2);
    let consumer = started(cluster.member().commit_interval(60 * SECOND)).await;
    let mut deliveries = receive_all(&consumer).await;
    deliveries.extract_if(.., |it| it.queue_offset() == 0).for_each(|it| it.ack());
    join(&cluster);
    sleep(100 * MS).await;
    assert_eq!((cluster.committed(0), cluster.committed(1)), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn an_offset_that_the_broker_has_is_not_repeated_when_its_queue_is_given_up() {
    let cluster = Cluster::with(2, 1);
    let host = cluster.host();
    let consumer = started(host.member().commit_interval(5 * SECOND)).await;
    receive_all(&consumer).await.into_iter().for_each(|it| it.ack());
    assert!(within(6 * SECOND, || cluster.committed(0) + cluster.committed(1) == 2).await);
    let before = commits(&host);
    join(&cluster);
    assert!(within(50 * MS, || owned(&consumer) == [1]).await);
    assert_eq!(commits(&host), before);
}

#[tokio::test(start_paused = true)]
async fn a_queue_is_kept_until_its_last_commit_succeeds_but_not_for_ever() {
    for heals in [true, false] {
        let cluster = Cluster::with(2, 1);
        let host = cluster.host();
        let consumer = started(host.member().commit_interval(60 * SECOND)).await;
        receive_all(&consumer).await.into_iter().for_each(|it| it.ack());
        host.fail(COMMIT, REFUSE);
        join(&cluster);
        sleep(500 * MS).await;
        if heals {
            host.heal();
        }
        assert!(
            within(2 * SECOND, || owned(&consumer) == [1] && cluster.committed(0) == usize::from(heals))
                .await
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_last_commit_that_keeps_failing_holds_its_queue_for_two_seconds() {
    let cluster = Cluster::with(2, 1);
    let host = cluster.host();
    let consumer = started(host.member().commit_interval(60 * SECOND)).await;
    receive_all(&consumer).await.into_iter().for_each(|it| it.ack());
    host.fail(COMMIT, REFUSE);
    join(&cluster);
    sleep(1_950 * MS).await;
    assert_eq!(owned(&consumer), [0, 1]);
    sleep(100 * MS).await;
    assert_eq!(owned(&consumer), [1]);
}

#[tokio::test(start_paused = true)]
async fn the_final_offset_is_committed_after_an_earlier_commit_times_out_during_the_hand_over() {
    let cluster = Cluster::with(1, 2);
    let host = cluster.host();
    let consumer = started(host.member().commit_interval(SECOND)).await;
    let (first, last) = (receive(&consumer).await, receive(&consumer).await);
    host.fail(COMMIT, Fault::DelayResponse(20 * SECOND));
    first.ack();
    assert!(within(2 * SECOND, || cluster.committed(0) == 1).await);
    host.heal();
    last.ack();
    join(&cluster);
    assert!(within(10 * SECOND, || owned(&consumer).is_empty()).await);
    assert_eq!(cluster.committed(0), 2);
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_is_given_up_begins_no_message_and_waits_briefly_for_a_stopped_one() {
    let cluster = Cluster::with(1, 3);
    let host = cluster.host();
    let consumer = started(host.member().handover_timeout(4 * SECOND)).await;
    let unfinished = receive(&consumer).await;
    join(&cluster);
    sleep(10 * MS).await;
    assert!(receive_all(&consumer).await.is_empty());
    assert!(within(2 * SECOND, || unfinished.is_revoked()).await);
    assert!(!owned(&consumer).is_empty());
    assert!(within(200 * MS, || owned(&consumer).is_empty()).await);
    assert_eq!(cluster.committed(0), 0);
}

#[tokio::test(start_paused = true)]
async fn messages_that_the_offset_passes_are_reported_as_acked() {
    let cluster = Cluster::with(1, 3);
    let consumer = started(cluster.member()).await;
    let running = run(&consumer, |_| async { Ok(()) });
    sleep(SECOND).await;
    consumer.shutdown(SECOND).await;
    let report = running.await.unwrap();
    assert_eq!((report.acked, report.unconfirmed, cluster.committed(0)), (3, 0, 3));
}

#[tokio::test(start_paused = true)]
async fn the_offset_passes_a_message_whose_copy_no_setting_of_the_broker_makes_a_dead_letter() {
    let cluster = Cluster::with(1, 1);
    let host = cluster.host();
    let consumer = started(host.member().max_attempts(5)).await;
    receive(&consumer).await.retry().await.unwrap();
    // `maxReconsumeTimes`. The client counts the attempts itself.
    assert!(host.seen(SEND)[0].field("l").is_some_and(|retries| retries == i32::MAX.to_string()));
    assert!(within(6 * SECOND, || cluster.committed(0) == 1).await);
}

#[tokio::test(start_paused = true)]
async fn a_reset_that_is_pushed_and_also_stored_is_followed_once() {
    let cluster = Cluster::with(1, 5);
    let consumer = started(cluster.member().commit_interval(SECOND)).await;
    assert_eq!((ack_all(&consumer).await.len(), cluster.committed(0)), (5, 5));
    cluster.brokers().announce_reset(&queue(0), 2);
    cluster.brokers().queue(&queue(0)).committed = Some(2);
    assert_eq!((ack_all(&consumer).await, cluster.committed(0)), (vec![2, 3, 4], 5));
}

/// The broker stores the offset from before the reset, which the member must not take for another reset.
#[tokio::test(start_paused = true)]
async fn a_commit_that_a_reset_has_overtaken_does_not_undo_it() {
    for is_pushed in sweep::cases([false, true]) {
        let cluster = Cluster::with(1, 3);
        cluster.brokers().allows_skips = true;
        let host = cluster.host();
        let consumer = started(host.member().commit_interval(10 * SECOND)).await;
        assert_eq!(ack_all(&consumer).await, [0, 1, 2]);
        let before = commits(&host);
        host.fail(COMMIT, Fault::Delay(SECOND));
        assert!(within(10 * SECOND, || commits(&host) > before).await);
        host.heal();

        cluster.fill(&queue(0), 5);
        if is_pushed {
            cluster.brokers().announce_reset(&queue(0), 6);
        } else {
            cluster.brokers().store_reset(&queue(0), 6);
        }
        sleep(100 * MS).await;
        assert_eq!((ack_all(&consumer).await, cluster.committed(0)), (vec![6, 7], 8), "pushed: {is_pushed}");
    }
}
