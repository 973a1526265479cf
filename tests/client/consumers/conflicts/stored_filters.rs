//! Members that cannot ask each other, as behind the proxy, learn of filters from the one that is stored.

use rocketmq_tests::any_consumer::AnyConsumer;
use rocketmq_transport::test_support::LogSink;
use tokio::time::sleep;

use super::{Kind, running, store, waits};
use crate::support::{
    group_brokers::{CONNECTIONS, PullResponses, RUNNING_INFO},
    group_network::{Cluster, Fault, Host},
    network::{HEARTBEAT, MS},
    sweep,
    values::{MINUTE, SECOND},
};

/// Eight empty queues at a server that announces no new member.
fn cluster() -> Cluster {
    let cluster = Cluster::with(8, 0);
    let mut brokers = cluster.brokers();
    brokers.allows_skips = true;
    brokers.loses_notices = true;
    brokers.responses = PullResponses::Apache;
    brokers.subscriptions.are_kept = true;
    drop(brokers);
    cluster
}

fn member(cluster: &Cluster, tags: &str) -> (Host, AnyConsumer) {
    let (host, member) = running(cluster, Kind::Group, tags);
    host.fail(RUNNING_INFO, Fault::Refuse(3, "not supported"));
    (host, member)
}

/// Whether each of `members` waits once every queue has a message with each of `tags`.
async fn waiting_at(cluster: &Cluster, members: &[(Host, AnyConsumer)], tags: &[&str]) -> Vec<bool> {
    (0..8).for_each(|id| store(cluster, id, tags));
    sleep(3 * SECOND).await;
    members.iter().map(|(_, member)| waits(member)).collect()
}

#[tokio::test(start_paused = true)]
async fn all_members_learn_of_a_replaced_tag_during_a_rolling_deployment() {
    for new_members in sweep::cases([2, 1]) {
        let cluster = cluster();
        let mut members = Vec::new();
        for _ in 0..4 {
            members.push(member(&cluster, "A || B"));
            sleep(700 * MS).await;
        }
        for _ in 0..new_members {
            sleep(40 * SECOND).await;
            members.push(member(&cluster, "A || C"));
        }
        // The old members read the list every 2 s. The new one has read their filter before it joined.
        sleep(2_100 * MS).await;
        assert_eq!(waiting_at(&cluster, &members, &["B", "C"]).await, vec![true; 4 + new_members]);
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_start_together_learn_of_each_other_within_seconds() {
    for (filters, time, expected) in [
        (["A || C", "A"], 5 * SECOND, [false, true]),
        (["A", "A || C"], 5 * SECOND, [true, false]),
        (["A || B", "A || C"], 9 * SECOND, [true, true]),
    ] {
        let cluster = cluster();
        // Both find the group empty, and register in this order.
        let mut members = Vec::new();
        for tags in filters {
            let (host, member) = member(&cluster, tags);
            host.fail(HEARTBEAT, Fault::Delay(100 * MS));
            members.push((host, member));
            sleep(10 * MS).await;
        }
        sleep(time).await;
        assert_eq!(waiting_at(&cluster, &members, &["B", "C"]).await, expected, "{filters:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lasting_difference_of_filters_costs_no_further_requests() {
    let cluster = cluster();
    let members = ["A || B", "A || B", "A || C", "A"].map(|tags| member(&cluster, tags));
    sleep(MINUTE).await;
    members.iter().for_each(|(host, _)| host.path().seen.clear());
    sleep(MINUTE).await;
    for (host, _) in &members {
        let requests = [HEARTBEAT, CONNECTIONS].map(|code| host.seen(code).len());
        assert!(requests.iter().all(|count| *count <= 2), "{requests:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn equal_members_stop_warning_once_a_canary_has_left_and_take_its_place_in_the_stored_filter() {
    let (log, cluster) = (LogSink::install(), cluster());
    let _equal = [member(&cluster, "A"), member(&cluster, "A")];
    sleep(10 * SECOND).await;
    let (_, canary) = member(&cluster, "A || C");
    sleep(10 * SECOND).await;
    canary.shutdown(MINUTE).await;
    sleep(5 * SECOND).await;
    let warnings = log.with_event("members_inconsistent").len();
    sleep(2 * MINUTE).await;
    assert!(warnings > 0);
    assert_eq!(log.with_event("members_inconsistent").len(), warnings);
    // The next version finds their filter before it joins.
    let next = [member(&cluster, "C")];
    sleep(2_100 * MS).await;
    assert_eq!(waiting_at(&cluster, &next, &["A"]).await, [true]);
}
