//! The symptoms that "Possible losses" in `docs/reference/guarantees.md` promises for expired messages,
//! removed queues and skipped backlogs.

use std::time::{Duration, UNIX_EPOCH};

use rocketmq_client::{
    InvalidOffset, MessageFilter, MessageQueue, QueuePosition, StartPosition, TimeBoundary,
};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{sleep, timeout};

use super::vocabulary::{Kind, Settings, ack_rest, test_for};
use crate::support::{
    group_brokers::{PullResponses, VERSION_4_9_7},
    group_network::{Cluster, Fault, GROUP, Order, ack_all, member, started},
    network::{COMMIT, COMMITTED, Network, ONE_BROKER, PULL, Reply},
    scripted_pulls::{broker, pull},
    sweep,
    values::{MINUTE, SECOND, queue},
};

/// The value of `field` in each line of `event`.
fn values(log: &LogSink, event: &str, field: &str) -> Vec<String> {
    log.with_event(event).iter().map(|line| line.fields[field].trim_matches('"').to_owned()).collect()
}

test_for!([pop], long [group, pull]:
    each_removed_queue_is_logged_once,
    a_missing_broker_is_no_removal_unless_it_returns_with_fewer_queues,
);

async fn each_removed_queue_is_logged_once<C: Kind>() {
    for is_ordered in [false, true] {
        let log = LogSink::install();
        let cluster = Cluster::with(4, 1);
        let consumer = C::at(&cluster, Settings { is_ordered, ..Settings::default() });
        consumer.start().await.expect("a start");
        assert_eq!(ack_rest(&consumer).await.len(), 4);
        cluster.brokers().queues.retain(|queue, _| queue.id() < 2);
        sleep(2 * MINUTE).await;
        assert_eq!(values(&log, "queue_removed", "queue"), ["orders@a:2", "orders@a:3"]);
        assert_eq!(values(&log, "queue_removed", "group"), [GROUP; 2]);
    }
}

async fn a_missing_broker_is_no_removal_unless_it_returns_with_fewer_queues<C: Kind>() {
    let log = LogSink::install();
    let cluster = Cluster::with(2, 1);
    cluster.fill(&MessageQueue::new("orders", "b", 0), 1);
    let consumer = C::at(&cluster, Settings::default());
    assert_eq!(ack_rest(&consumer).await.len(), 3);
    cluster.brokers().broker_mut("a").is_unlisted = true;
    sleep(2 * MINUTE).await;
    assert!(log.with_event("queue_removed").is_empty());
    cluster.brokers().queues.remove(&queue(1));
    cluster.brokers().broker_mut("a").is_unlisted = false;
    sleep(MINUTE).await;
    assert_eq!(values(&log, "queue_removed", "queue"), ["orders@a:1"]);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_pull_consumer_with_chosen_queues_logs_the_removal_of_only_those() {
    let log = LogSink::install();
    let cluster = Cluster::with(4, 0);
    let builder = cluster.host().client().build().unwrap().pull_consumer(GROUP, "orders");
    let consumer = builder.queues([queue(0), queue(3)]).build().unwrap();
    consumer.start().await.unwrap();
    cluster.brokers().queues.retain(|queue, _| queue.id() < 2);
    sleep(MINUTE).await;
    assert_eq!(values(&log, "queue_removed", "queue"), ["orders@a:3"]);
}

#[tokio::test(start_paused = true)]
async fn the_last_read_queue_of_a_broker_can_be_removed_but_a_lost_permission_removes_none() {
    for (perm, queues, removed) in sweep::cases([(6, 0, 2), (2, 2, 0)]) {
        let log = LogSink::install();
        let network = Network::default();
        let (_names, routes) = network.changing_name_server(Reply::Body(Duration::ZERO, ONE_BROKER));
        broker(&network, "a:1", 0, |request, _| pull(request, 0, 0));
        let consumer = network.client().pull_consumer(GROUP, "orders").build().unwrap();
        consumer.start().await.unwrap();
        let mut route: serde_json::Value = serde_json::from_str(ONE_BROKER).unwrap();
        route["queueDatas"][0]["perm"] = perm.into();
        route["queueDatas"][0]["readQueueNums"] = queues.into();
        routes.set(Reply::Body(Duration::ZERO, route.to_string().leak()));
        sleep(MINUTE).await;
        assert_eq!(log.with_event("queue_removed").len(), removed);
    }
}

/// A queue with `stored` messages after `expired` ones. The group has committed offset 4.
fn after_expiry(version: Option<i16>, expired: usize, stored: usize) -> Cluster {
    let cluster = Cluster::with(1, expired + stored);
    let mut brokers = cluster.brokers();
    brokers.version = version;
    let queue = brokers.queue(&queue(0));
    queue.first = expired;
    queue.committed = Some(4);
    queue.reports_first_as_zero = version == Some(VERSION_4_9_7);
    drop(brokers);
    cluster
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn expired_messages_are_counted_whether_or_not_the_broker_moves_its_first_offset() {
    for version in [None, Some(VERSION_4_9_7)] {
        // An old broker needs 13 responses for the last case. A backoff between them would end `ack_all`.
        for (expired, stored) in [(10, 0), (10, 3), (10_000, 3)] {
            let log = LogSink::install();
            let rest = Vec::from_iter(expired..expired + stored);
            let expected = (expired as u64 - 4, 0, expired + stored);
            for order in Order::ALL {
                let cluster = after_expiry(version, expired, stored);
                let consumer = started(order.of(cluster.distant_host().member())).await;
                assert_eq!(ack_all(&consumer).await, rest);
                let report = consumer.shutdown(SECOND).await;
                assert_eq!((report.skipped, report.truncated, cluster.committed(0)), expected, "{version:?}");
            }
            let cluster = after_expiry(version, expired, stored);
            let client = cluster.distant_host().client().build().unwrap();
            let consumer = client.pull_consumer(GROUP, "orders").build().unwrap();
            assert_eq!(ack_rest(&consumer).await, rest);
            let report = consumer.shutdown(SECOND).await;
            assert_eq!((report.skipped, report.truncated, cluster.committed(0)), expected, "{version:?}");
            assert_eq!(values(&log, "position_changed", "cause"), ["deleted"; 4]);
            assert_eq!(values(&log, "position_changed", "offset"), ["4"; 4]);
            assert_eq!(values(&log, "position_changed", "next_offset"), vec![expired.to_string(); 4]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_or_a_seek_amid_expired_messages_logs_those_passed_so_far() {
    for seeks in [false, true] {
        let log = LogSink::install();
        let host = after_expiry(Some(VERSION_4_9_7), 20_000, 0).host();
        host.fail(PULL, Fault::Delay(SECOND));
        let consumer = host.client().build().unwrap().pull_consumer(GROUP, "orders").build().unwrap();
        timeout(5 * SECOND, consumer.receive()).await.expect_err("no message");
        if seeks {
            consumer.seek([queue(0)], QueuePosition::Latest);
            sleep(SECOND).await;
            assert_eq!(log.with_event("position_changed").len(), 1);
        }
        let skipped = consumer.shutdown(SECOND).await.skipped;
        assert!((1_600..19_000).contains(&skipped), "{skipped}");
        assert_eq!(values(&log, "position_changed", "next_offset"), [(4 + skipped).to_string()]);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn messages_that_expired_before_a_start_or_a_seek_are_no_loss() {
    for (expired, stored) in [(10, 0), (10, 3), (5_000, 0), (5_000, 3)] {
        for position in [QueuePosition::Time(UNIX_EPOCH), QueuePosition::Earliest] {
            let log = LogSink::install();
            let rest = Vec::from_iter(expired..expired + stored);
            let cluster = after_expiry(Some(VERSION_4_9_7), expired, stored);
            cluster.brokers().queue(&queue(0)).committed = None;
            let consumer = started(cluster.host().member().start(position)).await;
            assert_eq!(ack_all(&consumer).await, rest);
            assert_eq!(consumer.shutdown(SECOND).await.skipped, 0, "{position:?}");

            let client = cluster.host().client().build().unwrap();
            let consumer = client.pull_consumer(GROUP, "orders").build().unwrap();
            consumer.seek([queue(0)], position);
            assert_eq!(ack_rest(&consumer).await, rest);
            assert_eq!(consumer.shutdown(SECOND).await.skipped, 0, "{position:?}");
            for event in ["position_changed", "start_skips_messages"] {
                assert!(log.with_event(event).is_empty(), "{event} at {position:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_start_falls_back_to_the_reported_first_offset_if_pulls_fail() {
    for fault in [Fault::Refuse(16, "no permission"), Fault::Refuse(2, "busy"), Fault::Lose] {
        let cluster = after_expiry(Some(VERSION_4_9_7), 10, 3);
        cluster.brokers().queue(&queue(0)).committed = None;
        let host = cluster.host();
        host.fail(PULL, fault);
        let consumer = host.member().start(QueuePosition::Earliest).build().unwrap();
        drop(timeout(10 * SECOND, consumer.start()).await);
        sleep(10 * SECOND).await;
        assert_eq!(cluster.brokers().queue(&queue(0)).committed, Some(0));
        host.heal();
        sleep(MINUTE).await;
        assert_eq!(ack_all(&consumer).await, [10, 11, 12]);
    }
}

test_for!([pull], long [group]: messages_that_have_expired_only_at_an_old_replica_are_read_from_the_master);

async fn messages_that_have_expired_only_at_an_old_replica_are_read_from_the_master<C: Kind>() {
    for replica_first in [1_998, 2_000] {
        let cluster = after_expiry(Some(VERSION_4_9_7), 0, 2_000);
        cluster.brokers().queue(&queue(0)).replica_first = Some(replica_first);
        cluster.brokers().broker_mut("a").has_replica = true;
        cluster.brokers().suggests_replicas = true;
        let consumer = C::at(&cluster, Settings::default());
        assert_eq!(ack_rest(&consumer).await, Vec::from_iter(4..2_000));
    }
}

test_for!([], long [group, pull]:
    messages_that_have_expired_only_at_an_old_replica_wait_for_a_missing_master,
);

async fn messages_that_have_expired_only_at_an_old_replica_wait_for_a_missing_master<C: Kind>() {
    let cluster = after_expiry(Some(VERSION_4_9_7), 0, 20);
    cluster.brokers().queue(&queue(0)).replica_first = Some(18);
    cluster.brokers().queue(&queue(0)).replica_committed = Some(4);
    cluster.brokers().broker_mut("a").has_replica = true;
    cluster.brokers().broker_mut("a").is_master_down = true;
    let consumer = C::at(&cluster, Settings::default());
    timeout(2 * MINUTE, consumer.receive()).await.expect_err("no message after the gap");
    assert!(format!("{:?}", consumer.status()).contains("NoMaster"), "{:?}", consumer.status());
    cluster.brokers().broker_mut("a").is_master_down = false;
    sleep(MINUTE).await;
    assert_eq!(ack_rest(&consumer).await, Vec::from_iter(4..20));
}

/// Version 5 has compacted topics, whose offsets have gaps even without a filter.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn gaps_from_a_filter_or_from_compaction_are_not_expired_messages() {
    for (version, filter) in [(Some(VERSION_4_9_7), "paid"), (None, "*")] {
        let cluster = after_expiry(version, 0, 10);
        cluster.brokers().responses = PullResponses::Filtered;
        cluster.brokers().log.iter_mut().for_each(|record| record.tag = Some("paid".to_owned()));
        let builder = cluster.host().client().build().unwrap().pull_consumer(GROUP, "orders");
        let consumer = builder.filter(MessageFilter::TagExpression(filter.into())).build().unwrap();
        assert_eq!(ack_rest(&consumer).await, [7, 8]);
        assert_eq!(consumer.shutdown(SECOND).await.skipped, 0, "{filter}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_report_of_expired_messages_that_does_not_advance_is_no_loss() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    broker(&network, "a:1", 4, |request, _| match pull(request, 0, 10) {
        Reply::Pulled(delay, _, _, mut pulled) => {
            pulled.next = 4;
            Reply::Pulled(delay, 20, "MESSAGE_WAS_REMOVING", pulled)
        }
        other => other,
    });
    let consumer = network.client().pull_consumer(GROUP, "orders").build().unwrap();
    timeout(3 * SECOND, consumer.receive()).await.expect_err("no message");
    let report = consumer.shutdown(SECOND).await;
    assert_eq!((report.skipped, report.truncated), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn the_outdated_first_offset_of_an_old_broker_is_not_an_invalid_offset() {
    for policy in sweep::cases([InvalidOffset::Fail, InvalidOffset::Latest]) {
        let client = after_expiry(Some(VERSION_4_9_7), 1_000, 2).host().client().build().unwrap();
        let consumer = client.pull_consumer(GROUP, "orders").invalid_offset(policy).build().unwrap();
        consumer.seek([queue(0)], QueuePosition::Offset(0));
        assert_eq!(ack_rest(&consumer).await, [1_000, 1_001], "{policy:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_by_time_passes_expired_messages_in_few_requests_and_without_a_warning() {
    for (expired, stored) in [(10, 0), (10, 3), (50_000, 0), (50_000, 3)] {
        let cluster = after_expiry(Some(VERSION_4_9_7), expired, stored);
        for boundary in [TimeBoundary::Lower, TimeBoundary::Upper] {
            let log = LogSink::install();
            let host = cluster.host();
            let found =
                host.client().build().unwrap().offsets().at_time(UNIX_EPOCH, boundary, [queue(0)]).await;
            assert!(log.with_event("time_search_inexact").is_empty());
            assert_eq!(found.into_complete().unwrap()[0].1, expired as i64, "{stored}, {boundary:?}");
            assert!(host.seen(PULL).len() <= 2, "{} pulls", host.seen(PULL).len());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_by_time_counts_only_the_stored_messages_that_it_skips_and_needs_few_pulls() {
    for expired in sweep::cases([0, 1, 799, 800, 801, 1_600, 9_000]) {
        for stored in [0, 1, 2, 3_000] {
            let cluster = after_expiry(Some(VERSION_4_9_7), expired, stored);
            cluster.brokers().queue(&queue(0)).committed = None;
            cluster.brokers().queue(&queue(0)).is_on_disk = true;
            cluster.brokers().allows_skips = true;
            let log = LogSink::install();
            let host = cluster.host();
            let after_all = QueuePosition::Time(UNIX_EPOCH + u32::MAX * SECOND);
            let _consumer = started(host.member().start(after_all)).await;
            let passed = Vec::from_iter((stored > 0).then(|| stored.to_string()));
            assert_eq!(values(&log, "start_skips_messages", "passed"), passed, "{expired}");
            // Only a long gap before stored messages needs a binary search. One pull is the long poll.
            let max_pulls = if expired >= 800 && stored > 0 { 16 } else { 3 };
            let pulls =
                host.seen(PULL).into_iter().filter(|it| it.field("consumerGroup").as_deref() == Some(GROUP));
            assert!(pulls.count() <= max_pulls, "{expired}, {stored}");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_group_whose_offsets_are_all_at_a_missing_broker_skips_its_backlog_only_at_latest_and_warns() {
    let log = LogSink::install();
    let client = || {
        let cluster = Cluster::with(1, 7);
        let missing = MessageQueue::new("orders", "b", 0);
        cluster.fill(&missing, 1);
        cluster.brokers().queue(&missing).committed = Some(1);
        cluster.brokers().broker_mut("b").is_unlisted = true;
        cluster.brokers().queue(&queue(0)).is_on_disk = true;
        cluster.host().client().build().unwrap()
    };
    let (pull, pop) = (|| client().pull_consumer(GROUP, "orders"), || client().pop_consumer(GROUP, "orders"));
    assert_eq!(ack_rest(&member(&client()).build().unwrap()).await.len(), 7);
    assert_eq!(ack_rest(&pull().build().unwrap()).await.len(), 7);
    assert_eq!(ack_rest(&pop().build().unwrap()).await.len(), 7);
    assert!(log.with_event("start_skips_messages").is_empty());

    assert!(ack_rest(&member(&client()).start(QueuePosition::Latest).build().unwrap()).await.is_empty());
    assert!(ack_rest(&pull().start(QueuePosition::Latest).build().unwrap()).await.is_empty());
    assert!(ack_rest(&pop().start(StartPosition::Latest).build().unwrap()).await.is_empty());
    assert_eq!(values(&log, "start_skips_messages", "passed"), ["7"; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_new_pop_group_that_may_not_read_or_store_its_offsets_says_that_the_broker_decides() {
    for code in [COMMITTED, COMMIT] {
        let log = LogSink::install();
        let host = Cluster::with(1, 3).host();
        host.fail(code, Fault::Refuse(16, "User:alice has no permission"));
        let builder = host.client().build().unwrap().pop_consumer(GROUP, "orders");
        let consumer = builder.start(StartPosition::Latest).build().unwrap();
        consumer.start().await.unwrap();
        assert_eq!(log.with_message("the broker decides where new queues begin").len(), 1, "request {code}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_at_the_latest_offset_reads_no_old_message() {
    let cluster = after_expiry(Some(VERSION_4_9_7), 10, 3);
    cluster.brokers().queue(&queue(0)).committed = None;
    cluster.brokers().queue(&queue(0)).is_on_disk = true;
    cluster.brokers().allows_skips = true;
    let host = cluster.host();
    let _consumer = started(host.member().start(QueuePosition::Latest)).await;
    assert_eq!(cluster.committed(0), 13);
    assert!(host.seen(PULL).iter().all(|it| it.field("queueOffset").as_deref() != Some("0")
        || it.field("topic").as_deref() != Some("orders")));
}
