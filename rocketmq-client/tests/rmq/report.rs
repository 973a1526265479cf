//! The report: its lines, their members, and where they are written.

use std::fs;

use serde_json::Value;
use tempfile::tempdir;

use crate::{
    fixtures::file_in,
    process::{ProcessOutput, command, command_as_typed, rmq},
};

const SEND_MEMBERS: [&str; 11] = [
    "event",
    "seq",
    "outcome",
    "msg_id",
    "broker",
    "queue_id",
    "queue_offset",
    "attempts",
    "budget_ms",
    "elapsed_us",
    "stages_us",
];

const SUMMARY_MEMBERS: [&str; 11] = [
    "event",
    "messages",
    "outcome",
    "stage",
    "certainty",
    "interrupted",
    "not_started",
    "stored_bytes",
    "elapsed_us",
    "rate_per_s",
    "latency_us",
];

fn members(value: &Value) -> Vec<&str> {
    value.as_object().expect("an object").keys().map(String::as_str).collect()
}

fn sorted<const N: usize>(mut names: [&'static str; N]) -> [&'static str; N] {
    names.sort_unstable();
    names
}

#[tokio::test]
async fn every_stored_message_has_one_line_and_the_summary_is_last() {
    let ended = rmq("produce --embedded --count 50 --size 10 --timeout 60000 --output json").await;
    assert_eq!((ended.code, ended.err.as_str()), (Some(0), ""));
    let (events, summary) = ended.events();
    for (seq, event) in events.iter().enumerate() {
        assert_eq!(members(event), sorted(SEND_MEMBERS));
        assert_eq!((event["seq"].as_u64(), &event["outcome"]), (Some(seq as u64), &Value::from("stored")));
        assert_eq!((&event["broker"], &event["budget_ms"]), (&Value::from("broker-0"), &Value::from(60_000)));
        let [attempt] = &event["attempts"].as_array().unwrap()[..] else { panic!("one attempt: {event}") };
        assert_eq!(members(attempt), sorted(["broker", "peer", "stage", "certainty", "elapsed_us"]));
        assert_eq!(
            (&attempt["certainty"], &attempt["stage"]),
            (&Value::Null, &Value::from("AwaitingResponse"))
        );
        let stages = event["stages_us"].as_object().unwrap();
        let spent: u64 = stages.values().map(|us| us.as_u64().unwrap()).sum();
        let elapsed = event["elapsed_us"].as_u64().unwrap();
        // Each of at most seven stages is rounded down to a microsecond.
        assert!(spent <= elapsed && elapsed <= spent + 7, "{event}");
    }
    assert_eq!(members(&summary), sorted(SUMMARY_MEMBERS));
    assert_eq!(summary["outcome"], serde_json::json!({ "stored": 50, "failed": 0 }));
    assert_eq!((&summary["stage"], &summary["certainty"]), (&serde_json::json!({}), &serde_json::json!({})));
    assert_eq!((&summary["stored_bytes"], &summary["messages"]), (&Value::from(500), &Value::from(50)));
    assert_eq!(members(&summary["latency_us"]), sorted(["p50", "p90", "p99", "p999", "max"]));
}

#[tokio::test]
async fn a_send_has_three_seconds_by_default() {
    let ended = command_as_typed(["produce", "--embedded", "--output", "json"]).output().await.unwrap();
    assert_eq!(ProcessOutput::from(ended).events().0[0]["budget_ms"], 3_000);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn ten_thousand_messages_to_an_embedded_broker_are_all_stored() {
    let ended = rmq("produce --embedded --count 10000").await;
    assert_eq!((ended.code, ended.err.as_str()), (Some(0), ""), "{ended:?}");
    assert!(ended.out.starts_with("10000 of 10000 messages stored (10240000 bytes)"), "{ended:?}");
    assert!(ended.out.contains("latency ms: p50 "), "{ended:?}");
}

#[tokio::test]
async fn only_the_first_failures_are_listed() {
    let folder = tempdir().expect("a temporary folder");
    let input = file_in(&folder, "empty-lines");
    fs::write(&input, "\n".repeat(1_000)).unwrap();
    let ended = rmq(&format!("produce --embedded --raw --file {input}")).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    // The sends run at the same time, so any of them can be among the first to fail.
    assert_eq!(ended.err.matches(" failed: RMQ-C01 the body is empty").count(), 20, "{ended:?}");
    assert!(ended.err.lines().count() < 30, "{ended:?}");
    assert!(ended.err.contains("further failures are only counted"), "{ended:?}");
    assert!(ended.out.contains("0 of 1000 messages stored"), "{ended:?}");
    assert!(ended.out.contains("1000 failed, by stage: Route 1000; by certainty: Refused 1000"), "{ended:?}");
}

#[tokio::test]
async fn a_closed_standard_output_ends_the_run_without_an_error_text() {
    let mut child =
        command("produce --embedded --count 1000000 --size 1 --output json".split(' ')).spawn().unwrap();
    drop(child.stdout.take());
    let ended = child.wait_with_output().await.unwrap();
    assert_eq!(ended.status.code(), Some(1));
    assert_eq!(String::from_utf8_lossy(&ended.stderr), "");
}

#[tokio::test]
async fn the_log_is_on_standard_error_apart_from_the_report() {
    let ended = rmq("-vv produce --embedded --count 2 --output json").await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert_eq!(ended.events().0.len(), 2);
    assert!(ended.err.contains("DEBUG"), "{ended:?}");
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
#[tokio::test]
async fn a_report_on_a_full_disk_is_an_error_and_the_summary_is_on_standard_error() {
    for output in ["text", "json"] {
        let line = format!("produce --embedded --count 5 --size 10 --output {output}");
        let full = fs::File::options().write(true).open("/dev/full").expect("a device that is always full");
        let child = command(line.split(' ')).stdout(full).spawn().unwrap();
        let ended = ProcessOutput::from(child.wait_with_output().await.unwrap());
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert!(ended.err.starts_with("5 of 5 messages stored (50 bytes)"), "{ended:?}");
        assert!(
            ended.err.contains("error: the report cannot be written: No space left on device"),
            "{ended:?}"
        );
    }
}
