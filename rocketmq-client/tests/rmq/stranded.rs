//! `rmq` with a group that has been used before, also by another kind of consumer.

use std::time::Duration;

use rocketmq_client::{Client, EmbeddedBroker, FaultSite, MessageDelivery, MessageFilter, MessageQueue};
use serde_json::Value;
use tokio::time::timeout;

use crate::{
    orders::{set_fault, struck},
    process::{PATIENCE, ProcessOutput, rmq, until},
};

async fn run(broker: &EmbeddedBroker, line: &str, code: i32) -> ProcessOutput {
    let ended = rmq(&format!("{line} -n {}", broker.namesrv())).await;
    assert_eq!(ended.code, Some(code), "{line}: {ended:?}");
    ended
}

async fn commit_in_retry_topic(broker: &EmbeddedBroker, group: &str) {
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().expect("valid settings");
    let queue = MessageQueue::new(format!("%RETRY%{group}"), "broker-0", 0);
    client.offsets().timeout(PATIENCE).commit(group, [(queue, 0)]).await.into_complete().expect("a broker");
}

/// The group `g` has had a member, and three messages wait in POP's retry topic.
async fn with_pop_retries() -> EmbeddedBroker {
    let broker =
        EmbeddedBroker::builder().topic("t", 1).topic("%RETRY%g_t", 1).delay_levels([Duration::ZERO]);
    let broker = broker.start().await.expect("a free port");
    run(&broker, "produce -t t", 0).await;
    run(&broker, "consume -t t -g g --mode group --from earliest --count 1", 0).await;
    commit_in_retry_topic(&broker, "g").await;
    run(&broker, "produce -t %RETRY%g_t --count 3", 0).await;
    broker
}

async fn stranded(broker: &EmbeddedBroker) -> Option<u64> {
    let group: Value = run(broker, "group describe -g g --output json", 0).await.out.parse().expect("JSON");
    group["stranded_retries"][0]["count"].as_u64()
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_used_group_is_told_why_it_does_not_begin_at_the_earliest_message() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    for is_used in [false, true] {
        run(&broker, "produce -t t", 0).await;
        for group in ["a", "b --mode pull", "c --mode group"] {
            let ended = run(&broker, &format!("consume -t t -g {group} --from earliest --count 1"), 0).await;
            assert_eq!(
                ended.err.contains("continues at its offsets and not at --from"),
                is_used,
                "{ended:?}"
            );
        }
    }
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_pull_by_default_fails_if_pop_retries_have_appeared_meanwhile() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    set_fault(&broker, "code=11,delay=1");
    let retry = async {
        until(|| struck(&broker) > 0).await;
        run(&broker, "topic create -t %RETRY%g_t --queues 1", 0).await;
    };
    let (ended, ()) = tokio::join!(run(&broker, "consume -t t -g g --idle-timeout 15", 1), retry);
    assert!(ended.err.contains("run the command again"), "{ended:?}");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_group_that_pulls_is_only_popped_on_request() {
    let broker = with_pop_retries().await;
    let ended = run(&broker, "consume -t t -g g --count 1 --ack none", 2).await;
    assert!(
        ended.err.contains("--mode group") && ended.err.contains("`rmq message read --topic t -n"),
        "{ended:?}"
    );
    assert_eq!(stranded(&broker).await, Some(3));
    run(&broker, "consume -t t -g g --count 1 --mode pop", 0).await;
}

#[tokio::test]
async fn a_recovery_that_fails_halfway_continues_without_loss_or_duplicates() {
    let broker = with_pop_retries().await;
    run(&broker, "group recover -g g", 1).await;
    assert_eq!(stranded(&broker).await, Some(3));
    broker
        .set_faults(FaultSite::EveryBroker, ["code=310,skip=1,times=1,answer=14:full".parse().unwrap()])
        .unwrap();
    run(&broker, "group recover -g g --yes", 1).await;
    assert_eq!(stranded(&broker).await, Some(2));
    run(&broker, "group recover -g g --yes", 0).await;
    assert_eq!(stranded(&broker).await, None);
    assert_eq!(broker.wait_for_stored("%RETRY%g", 3, PATIENCE).await.unwrap().len(), 3);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn the_retries_of_a_group_whose_name_ends_with_the_topic_are_left_alone() {
    let broker = with_pop_retries().await;
    assert_eq!(stranded(&broker).await, Some(3));
    commit_in_retry_topic(&broker, "g_t").await;
    assert_eq!(stranded(&broker).await, None);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_copy_is_incomplete_only_while_retries_of_its_own_group_wait() {
    let (source, target) = (with_pop_retries().await, with_pop_retries().await);
    let copy = format!("copy -t t -g g --to-namesrv {}", target.namesrv());
    assert!(run(&source, &copy, 1).await.err.contains("3 retries"));
    commit_in_retry_topic(&source, "g_t").await;
    run(&source, &copy, 0).await;
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn in_a_retry_topic_that_both_groups_have_read_only_the_groups_own_retries_are_stranded() {
    let broker = EmbeddedBroker::builder().topic("t", 1).topic("other", 1).delay_levels([Duration::ZERO]);
    let broker = broker.start().await.unwrap();
    for (topic, group) in [("t", "g"), ("other", "g_t")] {
        run(&broker, &format!("produce -t {topic}"), 0).await;
        run(&broker, &format!("consume -t {topic} -g {group} --mode group --count 1"), 0).await;
        commit_in_retry_topic(&broker, group).await;
    }
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().unwrap();
    let queue = MessageQueue::new("%RETRY%g_t", "broker-0", 0);
    client.offsets().timeout(PATIENCE).commit("g", [(queue, 0)]).await.into_complete().unwrap();
    run(&broker, "produce -t other", 0).await;
    let member = client.group_consumer("g_t").subscribe("other", MessageFilter::All).max_attempts(9);
    let member = member.build().unwrap();
    MessageDelivery::settle(member.receive().await.unwrap(), Err("a worm".into())).await.unwrap();
    broker.wait_for_stored("%RETRY%g_t", 1, PATIENCE).await.unwrap();
    member.shutdown(PATIENCE).await;
    assert_eq!(stranded(&broker).await, None);
    run(&broker, "produce -t %RETRY%g_t --count 2", 0).await;
    assert_eq!(stranded(&broker).await, Some(2));
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn retry_topics_that_cannot_be_queried_are_not_said_to_be_empty() {
    let broker = with_pop_retries().await;
    broker.set_faults(FaultSite::EveryBroker, ["code=202,answer=16:denied".parse().unwrap()]).unwrap();
    for (command, code) in [("group describe", 0), ("group recover --yes", 1), ("doctor --watch 1", 0)] {
        let ProcessOutput { out, err, .. } = run(&broker, &format!("{command} -g g"), code).await;
        assert!(out.contains("denied") || err.contains("denied"), "{command}: {out}{err}");
    }
}

/// The embedded broker cannot ask a member for its queues.
#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_running_member_that_does_not_report_its_queues_gets_its_retries() {
    let broker = with_pop_retries().await;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().unwrap();
    let member = client.group_consumer("g").subscribe("t", MessageFilter::All).build().unwrap();
    member.start().await.unwrap();
    assert_eq!(stranded(&broker).await, Some(3));
    run(&broker, "group recover -g g --yes", 0).await;
    assert_eq!(broker.wait_for_stored("%RETRY%g", 3, PATIENCE).await.unwrap().len(), 3);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_retry_topic_is_read_as_its_own_group_if_the_broker_allows_no_other() {
    let broker = with_pop_retries().await;
    for (line, count) in
        [("message read -t %RETRY%g_t --output json", 3), ("group recover -g g --yes --output json", 2)]
    {
        let fault = "code=11,times=1,answer=16:retry topic does not match consumer group.";
        broker.set_faults(FaultSite::EveryBroker, [fault.parse().unwrap()]).unwrap();
        assert_eq!(run(&broker, line, 0).await.out.lines().count(), count, "{line}");
    }
}

#[tokio::test]
async fn a_look_without_acks_never_pulls_as_the_group() {
    let broker = with_pop_retries().await;
    let fault = "code=11,answer=16:retry topic does not match consumer group.";
    broker.set_faults(FaultSite::EveryBroker, [fault.parse().unwrap()]).unwrap();
    let ended = run(&broker, "consume -t %RETRY%g_t -g g_t --mode pull --ack none --from earliest", 1).await;
    assert!(ended.err.contains("use `rmq message read` for a retry topic"), "{ended:?}");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn without_a_mode_only_a_group_with_a_pop_retry_topic_of_its_own_is_popped() {
    let mut broker = EmbeddedBroker::builder();
    for topic in ["t", "shop%t", "%RETRY%used_t", "%RETRY%other_t", "%RETRY%shop%used_shop%t"] {
        broker = broker.topic(topic, 1);
    }
    let broker = broker.start().await.unwrap();
    commit_in_retry_topic(&broker, "other_t").await;
    run(&broker, "produce -t t --count 3", 0).await;
    run(&broker, "produce -t shop%t --count 3", 0).await;
    for (group, pops) in [("new", false), ("used", true), ("other", false), ("used --namespace shop", true)] {
        let ended = run(&broker, &format!("consume -t t -g {group} --count 1"), 0).await;
        assert_eq!(ended.err.contains("returned to the brokers"), pops, "{group}: {ended:?}");
    }
}

/// The embedded broker cannot ask a member how it reads.
#[tokio::test]
async fn without_a_mode_the_command_refuses_beside_a_consumer_of_unknown_kind() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    run(&broker, "produce -t t", 0).await;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().unwrap();
    let other = client.pull_consumer("g", "t").build().unwrap();
    other.start().await.unwrap();
    let is_listed = async { while !run(&broker, "group list --output json", 0).await.out.contains('@') {} };
    timeout(PATIENCE, is_listed).await.unwrap();
    let ended = run(&broker, "consume -t t -g g --count 1", 2).await;
    assert!(ended.err.contains("another consumer of this group is running"), "{ended:?}");
}
