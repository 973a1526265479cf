//! What it costs to notice that a broker has lost messages, and where a consumer continues then.

use std::{sync::Arc, time::Duration};

use rocketmq_client::{Message, MessageQueue};
use rocketmq_transport::test_support::LogSink;
use tokio::time::sleep;

use super::{neighbours::for_each_consumer, resets::Processed};
use crate::support::{
    group_brokers::{BROKER_CONFIG, MAX_OFFSET, MESSAGE, MIN_OFFSET, OFFSET_AT_TIME, RUNTIME_INFO, body_of},
    group_network::{Cluster, Fault, GROUP, Host, logged},
    link::Link,
    sweep,
    values::{SECOND, queue},
};

/// The faults that can affect a request that Java's consumer does not make.
pub(super) const OPTIONAL: [Fault; 3] =
    [Fault::Refuse(16, "User:alice has no permission"), Fault::Refuse(3, "not supported"), Fault::Lose];

fn cluster(queues: u32, messages: usize) -> Cluster {
    let cluster = Cluster::with(queues, messages);
    cluster.brokers().allows_skips = true;
    cluster
}

/// A host whose account is permitted only to pull and commit.
pub(super) fn restricted(cluster: &Cluster, fault: Fault) -> Host {
    let host = cluster.host();
    [OFFSET_AT_TIME, MAX_OFFSET, RUNTIME_INFO, BROKER_CONFIG]
        .into_iter()
        .for_each(|code| host.fail(code, fault));
    host
}

pub(super) fn warnings(log: &LogSink, text: &str) -> usize {
    log.lines()
        .iter()
        .filter(|line| line.level <= tracing::Level::WARN && line.message.contains(text))
        .count()
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_messages_of_a_quiet_topic_are_fetched_once() {
    for is_member in [true, false] {
        let cluster = cluster(4, 0);
        let processed = Processed::by(&cluster.host(), is_member, Duration::ZERO).await;
        for number in 0..54 {
            sleep(7 * SECOND).await;
            cluster.fill(&queue(number % 4), 1);
        }
        sleep(60 * SECOND).await;
        assert_eq!((processed.offsets().len(), cluster.brokers().served), (54, 54), "member: {is_member}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn one_failed_search_does_not_make_later_messages_be_fetched_twice() {
    for (fault, most_reads) in [(Fault::RefuseOnce(2), 0), (Fault::LoseOneResponse, 3)] {
        let cluster = cluster(1, 0);
        let host = cluster.host();
        host.fail(OFFSET_AT_TIME, fault);
        let processed = Processed::by(&host, true, Duration::ZERO).await;
        for _ in 0..30 {
            cluster.fill(&queue(0), 1);
            sleep(7 * SECOND).await;
        }
        let served = cluster.brokers().served;
        assert_eq!(processed.offsets().len(), 30);
        assert!(served <= 30 + most_reads, "{served} after {fault:?}");
    }
}

/// A queue whose first messages have expired must not be mistaken for a recreated queue.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_old_queue_needs_no_request_beside_its_pulls() {
    let cluster = cluster(1, 9);
    cluster.brokers().queue(&queue(0)).first = 8;
    let host = cluster.host();
    let processed = Processed::by(&host, true, Duration::ZERO).await;
    for _ in 0..20 {
        sleep(7 * SECOND).await;
        cluster.fill(&queue(0), 1);
    }
    sleep(60 * SECOND).await;
    let searches = host.seen(OFFSET_AT_TIME).len();
    assert_eq!((processed.offsets().len(), cluster.brokers().served, searches), (21, 21, 0));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_topic_that_is_created_again_during_one_pull_is_noticed_with_any_rights() {
    for fault in [None].into_iter().chain(OPTIONAL.map(Some)) {
        let (log, cluster) = (LogSink::install(), cluster(1, 0));
        let host = fault.map_or_else(|| cluster.host(), |fault| restricted(&cluster, fault));
        let processed = Processed::by(&host, true, Duration::ZERO).await;
        for _ in 0..5 {
            cluster.fill(&queue(0), 1);
            sleep(20 * SECOND).await;
        }
        assert_eq!(processed.take().len(), 5);
        cluster.brokers().queue(&queue(0)).records.clear();
        cluster.fill(&queue(0), 8);
        sleep(30 * SECOND).await;
        assert!(
            processed.offsets().ends_with(&[0, 1, 2, 3, 4, 5, 6, 7]),
            "{fault:?}: {:?}",
            processed.offsets()
        );
        assert_eq!(warnings(&log, "does not search by time"), usize::from(fault.is_some()), "{fault:?}");
    }
}

/// The last queue gets its first message in the new topic, so its search finds that topic old enough.
#[tokio::test(start_paused = true)]
async fn each_queue_notices_a_new_topic_whatever_the_others_have_found() {
    for delay in sweep::cases(0..10) {
        let cluster = cluster(4, 0);
        let processed = Processed::by(&cluster.host(), true, Duration::ZERO).await;
        for _ in 0..3 {
            (0..3).for_each(|id| cluster.fill(&queue(id), 1));
            sleep(7 * SECOND).await;
        }
        assert_eq!(processed.take().len(), 9);
        (0..3).for_each(|id| cluster.brokers().queue(&queue(id)).records.clear());
        for _ in 0..3 {
            cluster.fill(&queue(3), 1);
            sleep(delay * SECOND / 2).await;
        }
        (0..3).for_each(|id| cluster.fill(&queue(id), 5));
        sleep(30 * SECOND).await;
        let firsts = processed.offsets().into_iter().filter(|offset| *offset == 0).count();
        assert_eq!(firsts, 4, "after {delay}: {:?}", processed.offsets());
    }
}

/// A queue with 200 messages, from which the group has consumed 205. An election lost the last five, and
/// `added` new messages followed.
///
/// The elected replica has been running since before the first message.
async fn after_election(added: usize) -> Cluster {
    let cluster = cluster(1, 205);
    sleep(SECOND).await;
    let mut brokers = cluster.brokers();
    (brokers.queue(&queue(0)).replica_end, brokers.queue(&queue(0)).replica_committed) =
        (Some(200), Some(205));
    brokers.elect("a");
    drop(brokers);
    cluster.fill(&queue(0), added);
    cluster
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_start_after_an_election_gets_only_the_messages_that_have_the_offsets_of_lost_ones() {
    for (is_member, added) in [(true, 0), (true, 3), (false, 0), (false, 3)] {
        let cluster = after_election(added).await;
        let processed = Processed::by(&cluster.host(), is_member, Duration::ZERO).await;
        sleep(30 * SECOND).await;
        cluster.fill(&queue(0), 1);
        sleep(30 * SECOND).await;
        assert_eq!(processed.offsets(), Vec::from_iter(200..201 + added as i64), "member: {is_member}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_start_past_the_end_of_a_topic_that_was_created_again_gets_all_messages() {
    for committed in [201, 210, 300] {
        for_each_consumer!(cluster(1, 200), |builder| builder, |cluster, _, client, consumer| {
            cluster.brokers().queue(&queue(0)).committed = Some(committed);
            let processed = Processed::of(consumer, Duration::ZERO);
            sleep(30 * SECOND).await;
            assert_eq!(processed.offsets().len(), 200, "from {committed}");
        });
    }
}

/// The new master delivered these messages, but their store host is the broker that stored their first
/// record.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_store_host_of_a_delayed_message_or_a_transaction_does_not_prove_it_old() {
    for property in ["REAL_TOPIC", "TIMER_OUT_MS", "PGROUP"] {
        for (delayed, is_restricted) in [(205, false), (207, false), (205, true), (207, true)] {
            let cluster = after_election(3).await;
            cluster.brokers().log[delayed].stored_by = 1;
            cluster.brokers().log[delayed].properties = format!("{property}\u{1}1\u{2}");
            let host = if is_restricted { restricted(&cluster, OPTIONAL[0]) } else { cluster.host() };
            let processed = Processed::by(&host, true, Duration::ZERO).await;
            sleep(30 * SECOND).await;
            // In that case neither the broker nor the last message identifies the current master.
            let first = if is_restricted && delayed == 207 { 0 } else { 200 };
            assert_eq!(processed.offsets(), Vec::from_iter(first..203), "{property} of {delayed}");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn one_failed_request_for_the_time_of_the_boot_repeats_no_queue() {
    for fault in [Fault::RefuseOnce(2), Fault::LoseOneResponse] {
        let cluster = after_election(0).await;
        let host = cluster.host();
        host.fail(RUNTIME_INFO, fault);
        let processed = Processed::by(&host, true, Duration::ZERO).await;
        sleep(30 * SECOND).await;
        cluster.fill(&queue(0), 1);
        sleep(30 * SECOND).await;
        assert_eq!(processed.offsets(), [200], "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_boot_time_that_is_slow_to_arrive_repeats_no_queue() {
    for_each_consumer!(cluster(1, 200), |builder| builder, |cluster, host, client, consumer| {
        // The crash has lost the last five messages that the group had consumed.
        cluster.brokers().queue(&queue(0)).committed = Some(205);
        sleep(SECOND).await;
        cluster.brokers().restart_master("a");
        host.fail(RUNTIME_INFO, Fault::DelayResponse(22 * SECOND));
        let processed = Processed::of(consumer, Duration::ZERO);
        sleep(60 * SECOND).await;
        cluster.fill(&queue(0), 1);
        sleep(30 * SECOND).await;
        assert_eq!(processed.offsets(), [200]);
    });
}

/// A request that gets no response is retried for five minutes.
fn wait_for_boot_time(fault: Fault) -> Duration {
    if matches!(fault, Fault::Lose) { 340 * SECOND } else { 60 * SECOND }
}

/// Without the broker's boot time, only an election shows where the new messages begin.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_offset_past_the_end_skips_nothing_with_the_rights_of_java() {
    for (fault, added, first) in OPTIONAL.into_iter().flat_map(|fault| [(fault, 3, 200), (fault, 0, 0)]) {
        let (log, cluster) = (LogSink::install(), after_election(added).await);
        let host = restricted(&cluster, fault);
        host.fail(MIN_OFFSET, fault);
        let processed = Processed::by(&host, true, Duration::ZERO).await;
        sleep(wait_for_boot_time(fault)).await;
        assert_eq!(processed.offsets(), Vec::from_iter(first..200 + added as i64), "{fault:?}");
        assert_eq!(warnings(&log, "does not tell when it was started"), 1, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pop_consumer_whose_offset_is_past_the_end_skips_nothing_with_the_rights_of_java() {
    for fault in sweep::cases(OPTIONAL) {
        let log = LogSink::install();
        let cluster = after_election(3).await;
        let client = restricted(&cluster, fault).client().build().unwrap();
        let processed = Processed::of(client.pop_consumer(GROUP, "orders").build().unwrap(), Duration::ZERO);
        sleep(wait_for_boot_time(fault)).await;
        assert_eq!(processed.offsets(), [200, 201, 202], "{fault:?}");
        assert_eq!(warnings(&log, "does not name the end of a queue"), 1, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pop_consumer_asks_a_busy_broker_for_the_end_of_a_queue_again() {
    let (log, cluster) = (LogSink::install(), cluster(1, 3));
    cluster.brokers().queue(&queue(0)).committed = Some(2);
    let host = cluster.host();
    host.fail(MAX_OFFSET, Fault::RefuseOnce(2));
    let consumer = host.client().build().unwrap().pop_consumer(GROUP, "orders").build().unwrap();
    let processed = Processed::of(consumer, Duration::ZERO);
    sleep(60 * SECOND).await;
    let reads = host.seen(MAX_OFFSET).iter().filter(|it| it.field("topic").unwrap() == "orders").count();
    assert_eq!((processed.offsets(), reads), (vec![2], 2));
    assert_eq!(warnings(&log, "does not name the end of a queue"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_running_consumer_goes_back_after_a_crash_with_the_rights_of_java() {
    for (fault, is_member) in sweep::cases(OPTIONAL.into_iter().zip([true, false, true])) {
        let cluster = cluster(1, 20);
        let processed = Processed::by(&restricted(&cluster, fault), is_member, Duration::ZERO).await;
        sleep(10 * SECOND).await;
        assert_eq!(processed.take().len(), 20);
        cluster.brokers().stop_master("a");
        sleep(SECOND).await;
        cluster.brokers().queue(&queue(0)).records.truncate(17);
        cluster.fill(&queue(0), 6);
        cluster.brokers().restart_master("a");
        sleep(60 * SECOND).await;
        assert_eq!(processed.offsets(), Vec::from_iter(17..23), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_check_that_is_refused_holds_up_no_message_and_is_made_later() {
    let (log, cluster) = (LogSink::install(), cluster(1, 20));
    cluster.brokers().queue(&queue(0)).first = 1;
    let processed = Processed::by(&cluster.host(), true, Duration::ZERO).await;
    sleep(10 * SECOND).await;
    processed.take();
    cluster.brokers().refuses_checks = true;
    cluster.brokers().stop_master("a");
    sleep(SECOND).await;
    cluster.brokers().queue(&queue(0)).records.truncate(19);
    cluster.fill(&queue(0), 3);
    cluster.brokers().restart_master("a");
    sleep(60 * SECOND).await;
    assert_eq!(processed.take(), [20, 21]);
    assert_eq!(warnings(&log, "cannot be read again"), 1);
    cluster.brokers().refuses_checks = false;
    sleep(30 * SECOND).await;
    assert_eq!(processed.take(), [19, 20, 21]);
    assert!(logged(&log, "truncated"));
}

/// Without the `GET` permission, the start pulls the message before its offset, which takes eight seconds
/// here.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_pop_consumer_starts_behind_a_large_message_on_a_slow_link_and_delays_no_send() {
    for is_restricted in [false, true] {
        let cluster = cluster(1, 1);
        cluster.brokers().log[0].body = body_of(4 << 20);
        cluster.brokers().queue(&queue(0)).committed = Some(1);
        let host = if is_restricted { restricted(&cluster, OPTIONAL[0]) } else { cluster.host() };
        let link = Link::new(host.clone(), Duration::ZERO);
        link.set_bandwidth(500_000);
        let client = host.client().connector(Arc::new(link)).build().unwrap();
        let processed = Processed::of(client.pop_consumer(GROUP, "orders").build().unwrap(), Duration::ZERO);
        let producer = client.producer("shop").build().unwrap();
        for _ in 0..40 {
            producer
                .send(Message::new("orders", "apple").with_property(MESSAGE, "0").unwrap())
                .await
                .unwrap();
            sleep(SECOND).await;
        }
        assert_eq!(processed.offsets(), Vec::from_iter(1..=40), "restricted: {is_restricted}");
    }
}

/// Lets a consumer pull ten messages, which the periodic check covers, and then ten that it does not.
async fn with_unchecked_messages(cluster: &Cluster, host: &Host, is_member: bool) -> Processed {
    let processed = Processed::by(host, is_member, Duration::ZERO).await;
    sleep(12 * SECOND).await;
    cluster.fill(&queue(0), 10);
    sleep(SECOND / 10).await;
    assert_eq!(processed.take().len(), 20);
    processed
}

/// Replaces the last ten of 20 messages by 15 new ones.
fn lose_ten(cluster: &Cluster) {
    cluster.brokers().queue(&queue(0)).records.truncate(10);
    cluster.fill(&queue(0), 15);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_refused_check_is_made_later_for_the_last_message_even_if_the_periodic_one_is_behind() {
    for is_member in [true, false] {
        let cluster = cluster(1, 10);
        let host = cluster.host();
        let processed = with_unchecked_messages(&cluster, &host, is_member).await;
        host.fail(OFFSET_AT_TIME, Fault::Refuse(2, "busy"));
        cluster.brokers().refuses_checks = true;
        cluster.brokers().stop_master("a");
        sleep(SECOND).await;
        lose_ten(&cluster);
        cluster.brokers().restart_master("a");
        sleep(60 * SECOND).await;
        assert_eq!(processed.take(), Vec::from_iter(20..25), "member: {is_member}");
        cluster.brokers().refuses_checks = false;
        sleep(30 * SECOND).await;
        assert_eq!(processed.take(), Vec::from_iter(10..25), "member: {is_member}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_periodic_check_that_reaches_another_broker_hides_no_loss() {
    for is_member in [true, false] {
        let cluster = cluster(1, 10);
        // Broker b has an empty queue with the same id, and is not in the consumer's route.
        cluster.fill(&MessageQueue::new("orders", "b", 0), 0);
        cluster.brokers().broker_mut("b").is_unlisted = true;
        let host = cluster.host();
        let processed = with_unchecked_messages(&cluster, &host, is_member).await;
        host.path().redirects = [("ns:1", None), ("a:1", Some("b:1"))].into();
        host.cut();
        sleep(20 * SECOND).await;
        lose_ten(&cluster);
        host.path().redirects.clear();
        host.cut();
        sleep(60 * SECOND).await;
        assert_eq!(processed.take(), Vec::from_iter(10..25), "member: {is_member}");
    }
}
