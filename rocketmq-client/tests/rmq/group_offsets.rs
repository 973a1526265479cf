//! `rmq group list --lag`, `rmq group list -t` and `rmq group reset --like`.

use rocketmq_client::{Client, EmbeddedBroker, FaultSite, Message, MessageFilter, MessageQueue, SendOptions};
use serde_json::{Value, json};

use crate::{
    orders::client,
    process::{PATIENCE, ProcessOutput, rmq},
};

async fn run(broker: &EmbeddedBroker, line: &str, code: i32) -> ProcessOutput {
    let ended = rmq(&format!("{line} -n {}", broker.namesrv())).await;
    assert_eq!(ended.code, Some(code), "{line}: {ended:?}");
    ended
}

fn queues(topic: &str) -> [MessageQueue; 2] {
    ["broker-0", "broker-1"].map(|broker| MessageQueue::new(topic, broker, 0))
}

/// Each queue of `t`, `u` and `%RETRY%old` has five messages. The group `old` has offsets in all of them,
/// `other` only in `u`, and `new` in none.
async fn cluster() -> (EmbeddedBroker, Client) {
    let broker = EmbeddedBroker::builder().brokers(2).topic("t", 1).topic("u", 1).topic("%RETRY%old", 1);
    let broker = broker.start().await.expect("free ports");
    let client = client(&broker);
    let producer = client.producer("p").timeout(PATIENCE).build().expect("valid settings");
    for queue in ["t", "u", "%RETRY%old"].map(queues).concat().iter().cycle().take(30) {
        let mut options = SendOptions::default();
        options.queue = Some(queue.clone());
        producer.send_with(Message::new(queue.topic(), "body"), options).await.expect("a broker");
    }
    for group in ["old", "other", "new"] {
        run(&broker, &format!("group create -g {group}"), 0).await;
    }
    let offsets = client.offsets().timeout(PATIENCE);
    for (group, topic, committed) in
        [("old", "t", [0, 3]), ("old", "u", [5, 4]), ("old", "%RETRY%old", [4, 5]), ("other", "u", [1, 1])]
    {
        offsets
            .commit(group, queues(topic).into_iter().zip(committed))
            .await
            .into_complete()
            .expect("a broker");
    }
    (broker, client)
}

async fn committed(client: &Client, topic: &str) -> Vec<Option<i64>> {
    let offsets = client.offsets().timeout(PATIENCE).committed("new", queues(topic)).await;
    offsets.into_complete().expect("a broker").into_iter().map(|(_, offset)| offset).collect()
}

#[tokio::test]
async fn the_list_shows_the_lag_of_each_group_and_the_readers_of_a_topic() {
    let (broker, _) = cluster().await;
    let lags = async |options: &str, code| {
        let out = run(&broker, &format!("group list --output json {options}"), code).await.out;
        let groups = out.lines().map(|line| line.parse::<Value>().unwrap());
        Value::from_iter(groups.map(|it| json!([it["group"], it["lag"]])))
    };
    assert_eq!(lags("--lag", 0).await, json!([["new", null], ["old", 9], ["other", 8]]));
    assert_eq!(lags("--lag -t u", 0).await, json!([["old", 1], ["other", 8]]));
    assert_eq!(lags("-t t", 0).await, json!([["old", null]]));
    let out = run(&broker, "group list --lag -t t", 0).await.out;
    assert_eq!(
        Vec::from_iter(out.split_whitespace())[..7],
        ["GROUP", "MEMBERS", "LAG", "BROKERS", "old", "0", "7"]
    );
    assert!(run(&broker, "group list -t absent", 1).await.err.contains("absent"));
    broker.set_faults(FaultSite::Broker(1), ["code=208,answer=16:denied".parse().unwrap()]).unwrap();
    assert_eq!(lags("--lag -t t", 1).await, json!([["old", null]]));
}

#[tokio::test]
async fn the_lag_includes_a_broker_at_which_the_group_has_no_offsets() {
    let (broker, client) = cluster().await;
    let [old_broker, _] = queues("t");
    client.offsets().timeout(PATIENCE).commit("early", [(old_broker, 5)]).await.into_complete().unwrap();
    let listed = async |options: &str, code| {
        let out = run(&broker, &format!("group list --lag --output json {options}"), code).await.out;
        let early: Value = out.lines().next().unwrap().parse().unwrap();
        json!([early["group"], early["lag"], early["lag_complete"]])
    };
    for options in ["", "-t t"] {
        assert_eq!(listed(options, 0).await, json!(["early", 5, true]));
    }
    let described = run(&broker, "group describe -g early --interval 1ms", 0).await.out;
    assert!(described.contains("total lag: at least 0\nnot counted: up to 5 messages"), "{described}");
    assert!(!described.contains("caught up"), "{described}");
    for (group, expected) in [("early", json!([0, false, 5])), ("other", json!([8, true, 0]))] {
        let out = run(&broker, &format!("group describe -g {group} --output json"), 0).await.out;
        let described: Value = out.parse().unwrap();
        assert_eq!(json!(["lag", "lag_complete", "without_offset"].map(|name| &described[name])), expected);
    }
    assert!(!run(&broker, "group delete -g early", 1).await.out.contains("broker-1"));
    broker.set_faults(FaultSite::Broker(1), ["code=208,answer=16:denied".parse().unwrap()]).unwrap();
    assert_eq!(listed("", 1).await, json!(["early", null, false]));
}

#[tokio::test]
async fn a_group_gets_the_offsets_of_another_but_not_its_retries() {
    let (broker, client) = cluster().await;
    assert!(run(&broker, "group reset -g new --like old", 1).await.out.contains("in topic u like old"));
    assert_eq!(committed(&client, "t").await, [None, None]);
    run(&broker, "group reset -g new --like old -t u --broker broker-1 --yes", 0).await;
    assert_eq!(committed(&client, "u").await, [None, Some(4)]);
    // This reset stays pending, and the broker ignores commits meanwhile.
    run(&broker, "group reset -g new -t t --to latest --yes", 0).await;
    run(&broker, "group reset -g new --like old --yes", 0).await;
    assert_eq!(committed(&client, "t").await, [Some(0), Some(3)]);
    assert_eq!(committed(&client, "u").await, [Some(5), Some(4)]);
    assert_eq!(committed(&client, "%RETRY%old").await, [None, None]);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn no_offsets_are_copied_from_a_group_without_any_or_to_one_that_is_missing_or_running() {
    let (broker, client) = cluster().await;
    let member = client.group_consumer("other").subscribe("u", MessageFilter::All).build().unwrap();
    member.start().await.unwrap();
    for (options, code, text) in [
        ("-g new --like absent", 1, "group not found: absent"),
        ("-g new --like other -t t", 1, "other has no offsets in t"),
        ("-g absent --like old", 1, "`rmq group create --group absent -n"),
        ("-g other --like old", 1, "the group has members"),
        ("-g old --like old", 2, "another group"),
        ("-g new --like old --to latest", 2, "cannot be used with"),
    ] {
        let ended = run(&broker, &format!("group reset {options} --yes"), code).await;
        assert!(ended.err.contains(text), "{options}: {ended:?}");
    }
    // The model may be running.
    run(&broker, "group reset -g new --like other --yes", 0).await;
    assert_eq!(committed(&client, "u").await, [Some(1), Some(1)]);
}
