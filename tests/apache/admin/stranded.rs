//! Messages in the retry topic of the other kind of consumer are reported and recovered.

use std::{collections::BTreeSet, time::Duration};

use rocketmq_client::{GroupConsumer, MessageFilter, MessageQueue, QueuePosition};
use rocketmq_tests::apache::Cluster;
use tokio::time::{sleep, timeout};

use crate::{
    group::java_member::wait_for_member,
    support::{
        consumer_cases::{Kind, cases},
        rmq,
        setup::{BUDGET, RESTART, client, cluster_for_consumers, cluster_of_version_four, pair},
    },
};

#[tokio::test]
async fn a_look_at_a_backlog_is_refused_and_what_pop_has_taken_is_recovered() {
    let cluster = cluster_for_consumers();
    let name = "stranded-by-pop";
    cluster.create_topic(name, 1).unwrap();
    run(cluster, &format!("produce -t {name} --count 6"), 0).await;
    let first = member(cluster, name).await;
    timeout(RESTART, first.receive()).await.unwrap().unwrap().ack();
    until(cluster, name, &format!("%RETRY%{name} broker-a 0 0 0")).await;
    first.shutdown(BUDGET).await;

    let look = format!("consume -t {name} -g {name} --count 5 --ack none --idle-timeout 1m");
    assert!(run(cluster, &look, 2).await.contains("rmq message read"));
    run(cluster, &format!("{look} --mode pop"), 0).await;
    let stranded = format!("5 in %RETRY%{name}_{name}@broker-a:0 (read only by POP consumers)");
    until(cluster, name, &stranded).await;

    // A running member would move the messages itself.
    recover(cluster, name, &stranded).await;
    let second = member(cluster, name).await;
    let mut ids = BTreeSet::new();
    for _ in 0..5 {
        let delivery = timeout(RESTART, second.receive()).await.unwrap().unwrap();
        assert!(delivery.topic() == name && ids.insert(delivery.message_id().to_owned()), "{delivery:?}");
        delivery.ack();
    }
    second.shutdown(BUDGET).await;
}

#[tokio::test]
async fn a_look_at_one_message_leaves_the_others_to_the_next_member() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        let name = "stranded-by-a-look";
        cluster.create_topic(name, 1).unwrap();
        run(cluster, &format!("produce -t {name} --count 20"), 0).await;
        run(cluster, &format!("consume -t {name} -g {name} --count 1 --idle-timeout 1m"), 0).await;
        let committed = client(cluster).offsets().timeout(BUDGET);
        let committed = committed.committed(name, [MessageQueue::new(name, "broker-a", 0)]).await;
        assert_eq!(committed.into_complete().unwrap()[0].1, Some(1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_mode_the_command_pops_beside_a_pop_consumer_and_refuses_beside_one_that_pulls() {
    let cluster = cluster_for_consumers();
    for case in cases(cluster, "stranded-beside", 1, &[Kind::Pop, Kind::Pull]) {
        let other = case.started(case.consumer(&case.client())).await;
        wait_for_member(cluster, &case.name);
        let line = format!("consume -t {0} -g {0} --idle-timeout 1", case.name);
        let (code, part) =
            if case.kind == Kind::Pop { (0, "returned to the brokers") } else { (2, "--mode") };
        assert!(run(cluster, &line, code).await.contains(part));
        other.shutdown(BUDGET).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_of_another_topic_does_not_decide_the_mode() {
    let cluster = cluster_for_consumers();
    let case = cases(cluster, "stranded-elsewhere", 1, &[Kind::Pull]).remove(0);
    let other = case.started(case.consumer(&case.client())).await;
    wait_for_member(cluster, &case.name);
    cluster.create_topic("stranded-own-topic", 1).unwrap();
    run(cluster, "produce -t stranded-own-topic", 0).await;
    run(cluster, &format!("consume -t stranded-own-topic -g {} --count 1 --idle-timeout 1m", case.name), 0)
        .await;
    other.shutdown(BUDGET).await;
}

#[tokio::test]
async fn without_a_mode_an_sql_filter_pulls_if_the_broker_can_and_otherwise_pops() {
    let name = "stranded-sql";
    for (cluster, pops) in [(cluster_for_consumers(), false), (&*pair().lock().await, true)] {
        cluster.create_topic(name, 1).unwrap();
        run(cluster, &format!("produce -t {name} --property size=3"), 0).await;
        let text = run(cluster, &format!("consume -t {name} -g {name} --count 1 --sql size>2"), 0).await;
        assert_eq!(text.contains("returned to the brokers"), pops, "{text}");
    }
}

#[tokio::test]
async fn a_pending_retry_is_recovered_after_a_change_to_pop() {
    let cluster = cluster_for_consumers();
    let name = "stranded-by-members";
    cluster.create_topic(name, 1).unwrap();
    run(cluster, &format!("produce -t {name}"), 0).await;
    let old = member(cluster, name).await;
    let failed = timeout(RESTART, old.receive()).await.unwrap().unwrap();
    let id = failed.message_id().to_owned();
    failed.retry_after(Duration::from_secs(1)).await.unwrap();
    old.shutdown(BUDGET).await;

    // An unordered consumer would move the message itself.
    let ordered = client(cluster).pop_consumer(name, name).ordered().build().unwrap();
    ordered.start().await.unwrap();
    recover(cluster, name, &format!("1 in %RETRY%{name}@broker-a:0 (read only by group consumers)")).await;
    ordered.shutdown(BUDGET).await;
    let new = client(cluster).pop_consumer(name, name).build().unwrap();
    let delivery = timeout(RESTART, new.receive()).await.unwrap().unwrap();
    assert_eq!((delivery.topic(), delivery.message_id(), delivery.attempt()), (name, &*id, 2));
    delivery.ack().await.unwrap();
    new.shutdown(BUDGET).await;
}

async fn member(cluster: &Cluster, name: &str) -> GroupConsumer {
    let member = client(cluster).group_consumer(name).subscribe(name, MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).build().expect("valid settings");
    member.start().await.expect("a running broker");
    member
}

/// Checks that both reports show the `stranded` messages and the remedy, and applies the remedy.
async fn recover(cluster: &Cluster, group: &str, stranded: &str) {
    let command = format!("group recover --group {group}");
    let described = until(cluster, group, stranded).await;
    for report in [described, run(cluster, &format!("doctor -g {group} --watch 1"), 1).await] {
        assert!(report.contains(stranded) && report.contains(&command), "{report}");
    }
    run(cluster, &format!("{command} --yes"), 0).await;
    assert!(run(cluster, &command, 0).await.contains("no stranded retries"));
}

/// The first description of `group` that contains `part`.
async fn until(cluster: &Cluster, group: &str, part: &str) -> String {
    let poll = async {
        loop {
            let described = run(cluster, &format!("group describe -g {group} --interval 0"), 0).await;
            if described.contains(part) {
                return described;
            }
            sleep(Duration::from_secs(1)).await;
        }
    };
    timeout(RESTART, poll).await.expect(part)
}

async fn run(cluster: &Cluster, line: &str, code: i32) -> String {
    let limit =
        if line.starts_with("consume") { String::new() } else { format!(" --timeout {}s", BUDGET.as_secs()) };
    let (ended, words) = rmq::words(&format!("{line} -n {}{limit}", cluster.namesrv())).await;
    assert_eq!(ended, Some(code), "{line}");
    words
}
