//! A backup with `rmq message read`, and its restore with `rmq produce`.

use std::{collections::BTreeMap, fs};

use rocketmq_client::{EmbeddedBroker, FaultSite};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;

use crate::{
    fixtures::file_in,
    orders::{self, ORDERS, clear_faults, count_in_order, count_requests, requests, set_fault},
    process::{RunningProcess, rmq, rmq_with_input, until},
};

/// A backup with `events` of each order, from brokers with names that [`target`] does not have.
async fn backup(events: usize) -> String {
    let source = EmbeddedBroker::builder().brokers(2).topic("t", 4).start().await.expect("free ports");
    orders::store(&source, 0..events).await;
    let read = rmq(&format!("message read -n {} -t t --output json", source.namesrv())).await;
    read.out.replace("broker-", "old-")
}

/// A broker, and the start of the command that restores to it.
async fn target() -> (EmbeddedBroker, String) {
    let target = EmbeddedBroker::builder().brokers(3).topic("t", 3).start().await.expect("free ports");
    let line = format!("produce -n {} -t t --input json", target.namesrv());
    (target, line)
}

fn save(folder: &TempDir, text: &str) -> String {
    let file = file_in(folder, "backup.jsonl");
    fs::write(&file, text).expect("a temporary folder");
    file
}

#[tokio::test]
async fn a_restore_keeps_the_order_at_brokers_with_other_names() {
    let backup = backup(5).await;
    for (option, has_note) in [("", false), ("--keep-queue", true)] {
        let (target, line) = target().await;
        let ended = rmq_with_input(&format!("{line} --file - {option}"), backup.as_bytes()).await;
        assert_eq!((ended.code, ended.err.lines().count()), (Some(0), usize::from(has_note)), "{ended:?}");
        assert_eq!(count_in_order(&target, "t"), 5 * ORDERS);
        assert!(target.stored("t").iter().all(|it| it.properties.contains_key("ORIGINAL_MSG_ID")));
    }
}

/// The fixture is the output of `rmq message read --output json` of 0.2.0. It must never be rewritten.
#[tokio::test]
async fn a_backup_of_version_0_2_0_is_restored_whole() {
    let backup = include_str!("released/backup-0.2.0.jsonl");
    let (target, line) = target().await;
    let ended = rmq_with_input(&format!("{line} --file -"), backup.as_bytes()).await;
    assert_eq!((ended.code, &*ended.err), (Some(0), ""));
    let read = rmq(&format!("message read -n {} -t t --output json", target.namesrv())).await;
    let parse = |text: &str| Vec::from_iter(text.lines().map(|line| line.parse::<Value>().unwrap()));
    let (originals, copies) = (parse(backup), parse(&read.out));
    assert_eq!((originals.len(), copies.len()), (17, 17));
    let mut latest = BTreeMap::new();
    for original in &originals {
        let copy =
            copies.iter().find(|it| it["properties"]["ORIGINAL_MSG_ID"] == original["msg_id"]).unwrap();
        for member in ["body", "body_base64", "flag"] {
            assert_eq!(copy[member], original[member]);
        }
        for (name, value) in original["properties"].as_object().unwrap() {
            assert!(name == "UNIQ_KEY" || copy["properties"][name] == *value, "{name} of {copy}");
        }
        let place = |it: &Value| format!("{} {}", it["broker"], it["queue_id"]);
        let order =
            original["properties"]["__SHARDINGKEY"].as_str().map_or_else(|| place(original), Into::into);
        let offset = copy["queue_offset"].as_i64();
        let before = latest.insert(order, (place(copy), offset));
        assert!(before.is_none_or(|(queue, earlier)| queue == place(copy) && earlier < offset), "{copy}");
    }
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_restore_needs_few_round_trips() {
    let folder = TempDir::new().unwrap();
    let file = save(&folder, &backup(20).await);
    let (target, line) = target().await;
    count_requests(&target);
    assert_eq!(rmq(&format!("{line} --file {file}")).await.code, Some(0));
    let requests = requests(&target);
    println!("{requests} requests for 2,000 messages");
    assert!((1..=2_000 / 20).contains(&requests), "{requests}");
    assert_eq!(count_in_order(&target, "t"), 2_000);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_restore_stops_at_its_first_failure_and_says_where_to_continue() {
    // Empty lines have numbers too.
    let backup = backup(60).await.replace('\n', "\n\n");
    let folder = TempDir::new().unwrap();
    let file = save(&folder, &backup);
    let (target, line) = target().await;
    set_fault(&target, "code=310,skip=2,times=1,answer=2:busy");
    let ended = rmq(&format!("{line} --file {file} --attempts 1")).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(count_in_order(&target, "t") < 6_000);
    let (_, rest) = ended.out.split_once("continue at line ").unwrap();
    let number: usize = rest.split_once(',').unwrap().0.parse().unwrap();
    let rest = String::from_iter(backup.split_inclusive('\n').skip(number - 1));
    clear_faults(&target);
    assert_eq!(rmq_with_input(&format!("{line} --file -"), rest.as_bytes()).await.code, Some(0));
    assert_eq!(count_in_order(&target, "t"), 6_000);
}

#[tokio::test]
async fn a_failed_line_without_an_order_stops_nothing() {
    let (target, line) = target().await;
    let long = "x".repeat(5 << 20);
    let input = format!(
        r#"{{"body":"a","sharding_key":"k"}}
        {{"body":""}}
        {{"body":"{long}"}}
        {{"body":"b","sharding_key":"k"}}"#
    );
    let ended = rmq_with_input(&format!("{line} --file -"), input.as_bytes()).await;
    assert!(ended.code == Some(1) && !ended.out.contains("continue"), "{ended:?}");
    assert_eq!(target.stored_count("t"), 2);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_body_that_was_compressed_from_more_than_the_limit_is_restored() {
    let (target, line) = target().await;
    let body = "x".repeat(5 << 20);
    let input = format!(r#"{{"msg_id":"1","broker":"a","queue_id":0,"body":"{body}"}}"#);
    let ended = rmq_with_input(&format!("{line} --file -"), input.as_bytes()).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(rmq(&format!("message read -n {} -t t", target.namesrv())).await.out.contains(&body));
}

#[tokio::test]
async fn a_line_above_the_limit_stops_a_restore_and_is_told_that_limit() {
    let (target, line) = target().await;
    let input = format!("{{\"body\":\"a\"}}\n{}\n{{\"body\":\"b\"}}\n", "x".repeat(26 << 20));
    let folder = TempDir::new().unwrap();
    let ended = rmq(&format!("{line} --file {}", save(&folder, &input))).await;
    let text = format!("{}{}", ended.out, ended.err);
    assert!(ended.code == Some(1) && text.contains("27262976 bytes, at most 26214400 are"), "{text}");
    assert!(text.contains("continue at line 2") && target.stored_count("t") == 1, "{text}");
}

#[tokio::test]
async fn lines_without_an_order_move_to_another_broker_and_their_failure_stops_nothing() {
    let input = "{\"body\":\"a\"}\n".repeat(90);
    let (target, line) = target().await;
    target.set_faults(FaultSite::Broker(0), ["code=310,answer=14:full".parse().unwrap()]).unwrap();
    let ended = rmq_with_input(&format!("{line} --file -"), input.as_bytes()).await;
    assert_eq!((ended.code, target.stored_count("t")), (Some(0), 90), "{ended:?}");

    let input = input + r#"{"body":"last","sharding_key":"k"}"#;
    let target = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    set_fault(&target, "code=310,times=1,answer=2:busy");
    let line = format!("produce -n {} -t t --input json --attempts 1 --file -", target.namesrv());
    let ended = rmq_with_input(&line, input.as_bytes()).await;
    assert!(ended.code == Some(1) && !ended.out.contains("continue"), "{ended:?}");
    assert_eq!(target.stored("t").last().unwrap().body, "last");
}

#[tokio::test]
async fn lines_without_an_order_follow_a_topic_with_one_queue_to_another_broker() {
    let target = EmbeddedBroker::builder().brokers(2).topic("t", 1).start().await.unwrap();
    let allow = async |broker: usize, permission: &str| {
        let line = format!("topic create -n {} -t t --update --brokers broker-{broker}", target.namesrv());
        let ended = rmq(&format!("{line} --permission {permission}")).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    };
    allow(1, "read").await;
    let line = format!("produce -n {} -t t --input json --file -", target.namesrv());
    let mut running = RunningProcess::start(&line);
    running.stdin.write_all(b"{\"body\":\"a\"}\n").await.unwrap();
    until(|| target.stored_count("t") == 1).await;
    allow(1, "read-write").await;
    allow(0, "read").await;
    running.stdin.write_all(b"{\"body\":\"b\"}\n").await.unwrap();
    until(|| target.stored_count("t") == 2).await;
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
async fn an_interrupt_sends_what_the_pipe_holds_but_not_a_line_that_was_cut_off() {
    for (option, end) in [("--concurrency 1", ""), ("--sharding-key k", "cut o")] {
        let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
        set_fault(&broker, "code=310,times=1,delay=500");
        let line = format!("produce -n {} -t t --file - {option}", broker.namesrv());
        let mut running = RunningProcess::start(&line);
        running.stdin.write_all(b"first\n").await.unwrap();
        until(|| broker.stored_count("t") == 1).await;
        running.stdin.write_all(("line\n".repeat(30) + end).as_bytes()).await.unwrap();
        running.signal("INT").await;
        running.wait_for_stderr("interrupted").await;
        assert_eq!(running.end().await.0, Some(1));
        assert_eq!(broker.stored_count("t"), 31, "{option}");
    }
}
