//! `rmq explain` knows each warning of both crates.

mod log_calls;

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};
use tempfile::NamedTempFile;

fn summary_of(log: &str) -> Value {
    let file = NamedTempFile::new().expect("a temporary file");
    fs::write(&file, log).expect("room for the log");
    let mut rmq = Command::new(rocketmq_tests::rmq::program());
    let output =
        rmq.args(["explain", "--output", "json"]).arg(file.path()).output().expect("the program starts");
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .last()
        .and_then(|line| line.parse().ok())
        .expect("a summary")
}

/// No run writes all warnings, so their texts are taken from the sources.
#[test]
fn each_warning_of_the_library_has_its_own_group_and_next_step() {
    let mut calls = log_calls::scan(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).unwrap();
    calls.retain(|call| call.level == "warn" || call.level == "error");
    // The log line of a failed request has no fixed message. The fault matrix covers it.
    let mut messages = Vec::from_iter(calls.into_iter().filter_map(|call| call.message));
    // Such a call only passes on a text, which the scanner finds where it is written.
    messages.retain(|message| message != "{text}");
    messages.sort();
    messages.dedup();
    assert!(messages.len() > 100, "{messages:?}");
    let as_text =
        |message: &String| format!("2026-12-01T10:00:00Z  WARN rocketmq_client::x: {message} group=\"g\"\n");
    let as_json = |message: &String| {
        json!({ "level": "WARN", "target": "rocketmq_client::x", "fields": { "message": message } })
            .to_string()
            + "\n"
    };
    for log in
        [String::from_iter(messages.iter().map(as_text)), String::from_iter(messages.iter().map(as_json))]
    {
        let summary = summary_of(&log);
        assert_eq!(summary["warning_lines"], messages.len());
        let groups = summary["warnings"].as_array().unwrap();
        let unknown = groups.iter().find(|group| group["warning"] == "other warnings of the client");
        assert_eq!(unknown, None, "it needs an entry in warning_kinds.rs");
        let shared =
            Vec::from_iter(groups.iter().filter(|group| group["count"] != 1).map(|group| &group["warning"]));
        assert_eq!(shared, ["a message cannot be read"]);
    }
}
