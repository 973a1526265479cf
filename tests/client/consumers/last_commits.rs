//! A last commit that times out during a shutdown gets one more attempt.

use std::time::Duration;

use rocketmq_client::{GroupConsumer, MessageQueue, QueuePosition};
use tokio::time::{Instant, sleep};

use crate::support::{
    group_brokers::UNLOCK,
    group_network::{ANY, Cluster, Fault, GROUP, Host, Order, ack_all, owned, started, within},
    network::{COMMIT, MS},
    sweep,
    values::{HOUR, MINUTE, SECOND},
};

/// A member that has acked three messages at each of the brokers a and b. Faults apply only to a.
async fn member_with_acks(order: Order) -> (Cluster, Host, GroupConsumer) {
    let cluster = Cluster::with(1, 3);
    cluster.fill(&MessageQueue::new("orders", "b", 0), 3);
    let host = cluster.host();
    let member = started(order.of(host.member()).start(QueuePosition::Earliest).commit_interval(HOUR)).await;
    // After a minute, a commit needs no read before it.
    sleep(MINUTE).await;
    assert_eq!((ack_all(&member).await.len(), cluster.committed(0)), (6, 0));
    host.path().faulty_broker = Some("a");
    host.path().seen.clear();
    (cluster, host, member)
}

/// Applies `fault` to the requests with `code` that arrive in the next four seconds.
async fn stall(host: &Host, code: i32, fault: Fault) {
    host.fail(code, fault);
    sleep(4 * SECOND).await;
    host.heal();
}

/// Outlasts the timeout of a commit.
const DELAY: Fault = Fault::Delay(Duration::from_secs(7));

#[tokio::test(start_paused = true)]
async fn a_member_repeats_its_last_commit_after_a_timeout_and_then_unlocks() {
    for order in sweep::cases(Order::ALL) {
        let (cluster, host, member) = member_with_acks(order).await;
        let (report, ()) = tokio::join!(member.shutdown(10 * SECOND), stall(&host, COMMIT, DELAY));
        assert_eq!((report.uncommitted, cluster.committed(0), report.left), (0, 3, true), "{order:?}");
        assert!(cluster.brokers().locks.is_empty(), "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_second_attempt_is_the_last_and_leaves_time_to_unlock_and_leave() {
    for (bound, time) in [(MINUTE, 10_500 * MS), (8 * SECOND, 7_500 * MS)] {
        let (cluster, host, member) = member_with_acks(Order::ByQueue).await;
        host.fail(COMMIT, Fault::Lose);
        let began = Instant::now();
        let report = member.shutdown(bound).await;
        assert!(began.elapsed() < time, "{:?} of {bound:?}", began.elapsed());
        assert_eq!((report.uncommitted, report.left), (1, true), "{bound:?}");
        assert!(cluster.brokers().locks.is_empty() && !host.seen(UNLOCK).is_empty(), "{bound:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_queues_at_a_healthy_broker_do_not_wait_for_the_second_attempt() {
    let (cluster, host, member) = member_with_acks(Order::Concurrent).await;
    host.fail(COMMIT, Fault::Lose);
    tokio::spawn(async move { member.shutdown(MINUTE).await });
    assert!(within(5_500 * MS, || ["a", "b"].iter().all(|it| cluster.brokers().ids(it).is_empty())).await);
    let successor = started(cluster.member()).await;
    assert!(!owned(&successor).is_empty());
    assert_eq!(cluster.brokers().queue(&MessageQueue::new("orders", "b", 0)).committed, Some(3));
}

#[tokio::test(start_paused = true)]
async fn a_member_repeats_its_last_commit_at_a_broker_that_was_silent_altogether() {
    let (cluster, host, member) = member_with_acks(Order::Concurrent).await;
    let (report, ()) = tokio::join!(member.shutdown(20 * SECOND), stall(&host, ANY, Fault::Lose));
    assert_eq!((report.uncommitted, cluster.committed(0)), (0, 3));
}

#[tokio::test(start_paused = true)]
async fn a_pull_consumer_repeats_its_last_commit_after_a_timeout() {
    let cluster = Cluster::with(1, 3);
    let host = cluster.host();
    let builder = host.client().build().unwrap().pull_consumer(GROUP, "orders");
    let consumer = builder.start(QueuePosition::Earliest).commit_interval(HOUR).build().unwrap();
    consumer.start().await.unwrap();
    sleep(SECOND).await;
    for _ in 0..3 {
        consumer.receive().await.unwrap().ack();
    }
    let (report, ()) = tokio::join!(consumer.shutdown(10 * SECOND), stall(&host, COMMIT, DELAY));
    assert_eq!((report.uncommitted, cluster.committed(0)), (0, 3));
}
