//! `rmq group` with a topic that cannot be read at a broker where the group has no offsets in it.

use rocketmq_transport::Command;
use serde_json::{Value, json};

use crate::scripted_cluster::{Reply, ScriptedCluster};

/// Each group has offsets in the topic of its own name, at `a` only. Each queue has five messages, and each
/// offset is 2. The user has no permission for the topic `denied`.
fn broker(name: &str, request: &Command) -> Reply {
    let group = request.field("consumerGroup").unwrap_or_default();
    let stats = |offset: i64| {
        let queue = json!({"brokerName": name, "queueId": 0, "topic": group});
        let stats = json!({"brokerOffset": 5, "consumerOffset": offset, "lastTimestamp": 0});
        Reply::text(&format!(r#"{{"offsetTable":{{{queue}:{stats}}},"consumeTps":0.0}}"#))
    };
    match (request.code().0, request.field("topic").as_deref()) {
        (GROUPS, _) => {
            let groups = ["denied", "granted", "unroutable"].map(|name| (name, json!({"groupName": name})));
            Reply::text(&json!({"subscriptionGroupTable": Value::from_iter(groups)}))
        }
        (MEMBERS, _) => Reply::NOT_ONLINE,
        (OFFSETS, None) if name == "a" => stats(2),
        (OFFSETS, None) => Reply::text(r#"{"offsetTable":{},"consumeTps":0.0}"#),
        (OFFSETS, Some("granted")) => stats(0),
        (DELETE_GROUP, _) => Reply::text(""),
        _ => Reply::NO_PERMISSION,
    }
}

#[tokio::test]
async fn a_topic_that_is_refused_or_has_no_route_marks_only_the_listed_lag_of_its_group() {
    let cluster = ScriptedCluster::start(&["denied", "granted"], broker).await;
    let out = cluster.run("group list --lag --output json", 0).await.out;
    let groups = out.lines().map(|line| line.parse::<Value>().unwrap());
    let found = groups.map(|it| json!([it["group"], it["lag"], it["lag_complete"], it["brokers"]]));
    let both = ["a", "b"];
    assert_eq!(
        Value::from_iter(found),
        json!([["denied", 3, false, both], ["granted", 8, true, both], ["unroutable", 3, false, both]])
    );
    let out = cluster.run("group list --lag", 0).await.out;
    let words = Vec::from_iter(out.split_whitespace()).join(" ");
    assert!(words.contains("denied 0 at least 3 a") && words.contains("granted 0 8 a"), "{out}");
}

#[tokio::test]
async fn a_group_is_described_and_deleted_without_a_permission_for_its_former_topic() {
    let cluster = ScriptedCluster::start(&["denied"], broker).await;
    let described: Value =
        cluster.run("group describe -g denied --output json", 0).await.out.parse().unwrap();
    assert_eq!(json!([described["lag"], described["lag_complete"]]), json!([3, false]));
    let out = cluster.run("group delete -g denied --yes", 0).await.out;
    assert_eq!(out.matches("denied deleted").count(), 2, "{out}");
}

const GROUPS: i32 = 201;
const MEMBERS: i32 = 203;
const DELETE_GROUP: i32 = 207;
const OFFSETS: i32 = 208;
