//! `rmq` restores, filters and consumes messages, with the real broker.

use std::fs;

use serde_json::{Value, json};

use crate::support::{rmq, setup::cluster_for_consumers};

#[test]
fn messages_that_match_an_expression_are_copied_with_tag_keys_and_properties() {
    let cluster = cluster_for_consumers();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let run = |line: String| {
        let mut command = rmq::command();
        command.args(line.split(' ')).env("NAMESRV_ADDR", cluster.namesrv().to_string());
        let ended = command.current_dir(&folder).output().unwrap();
        assert!(ended.status.success(), "{line}: {ended:?}");
        String::from_utf8(ended.stdout).unwrap()
    };
    let mut line =
        r#"{"body":"melon","tag":"fruit","keys":["a","b"],"properties":{"weight":"9"}}"#.to_owned();
    for mode in ["pop", "pull", "group"] {
        let name = format!("rmq-copy-{mode}");
        cluster.create_topic(&name, 1).expect("a running broker");
        let lines = [r#"{"body":"plum","properties":{"weight":"1"}}"#, &line].join("\n");
        fs::write(folder.path().join(&name), lines).unwrap();
        run(format!("produce -t {name} --file {name} --input json --timeout 30s"));
        let options = "--sql weight>5 --from earliest --count 1 --idle-timeout 1m --output json";
        line = run(format!("consume -t {name} -g {name} --mode {mode} {options}"));
        let message: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(message["body"], "melon", "{mode}");
        assert_eq!(
            ["TAGS", "KEYS", "weight"].map(|name| &message["properties"][name]),
            ["fruit", "a b", "9"]
        );
    }
}

/// Restores `count` lines with this `body` and without keys to queue 0 of `topic`.
async fn restore(topic: &str, body: &str, count: usize) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("backup.jsonl");
    let line = json!({ "msg_id": "1", "broker": "old", "queue_id": 0, "body": body });
    fs::write(&file, format!("{line}\n").repeat(count)).expect("a temporary folder");
    let namesrv = cluster_for_consumers().namesrv();
    let options = format!("-n {namesrv} --input json --timeout 20s --attempts 2");
    rmq::words(&format!("produce -t {topic} --file {} {options}", file.display())).await
}

/// Within a batch, the broker would confirm them, and never deliver them.
#[tokio::test]
async fn messages_without_keys_are_not_restored_to_a_compacted_topic() {
    cluster_for_consumers().create_compacted_topic("rmq-keyless", 1).expect("a running broker");
    for body in ["body", ""] {
        let (code, text) = restore("rmq-keyless", body, 10).await;
        assert!(code == Some(1) && text.contains("key is missing"), "{text}");
    }
}

#[tokio::test]
async fn an_empty_body_of_version_four_is_restored() {
    cluster_for_consumers().create_topic("rmq-empty", 1).expect("a running broker");
    let (code, text) = restore("rmq-empty", "", 2).await;
    assert!(code == Some(0) && text.contains("2 of 2"), "{text}");
    let namesrv = cluster_for_consumers().namesrv();
    let (_, text) = rmq::words(&format!(
        "consume -t rmq-empty -g rmq-empty --count 2 --idle-timeout 1m --output json -n {namesrv}"
    ))
    .await;
    assert_eq!(text.matches(r#""body":"""#).count(), 2, "{text}");
}

/// Only POP delivers by priority.
#[tokio::test]
async fn a_topic_with_priorities_is_popped_without_a_mode() {
    let cluster = cluster_for_consumers();
    cluster.create_typed_topic("rmq-priorities", 8, "PRIORITY").expect("a running broker");
    let run =
        async |line: &str| rmq::words(&format!("{line} -t rmq-priorities -n {}", cluster.namesrv())).await;
    let sent = run("produce --priority 3 --timeout 20s").await;
    assert_eq!(sent.0, Some(0), "{sent:?}");
    let (code, text) = run("consume -g rmq-priorities --count 1 --idle-timeout 1m").await;
    assert!(code == Some(0) && text.contains("returned to the brokers"), "{text}");
}
