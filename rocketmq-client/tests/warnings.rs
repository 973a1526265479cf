//! `rmq explain` knows each warning of both crates. This file is not part of the package, since the sources of the transport are not.

#![cfg(feature = "cli")]

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};
use tempfile::NamedTempFile;

fn summary_of(log: &str) -> Value {
    let file = NamedTempFile::new().expect("a temporary file");
    fs::write(&file, log).expect("room for the log");
    let mut rmq = Command::new(env!("CARGO_BIN_EXE_rmq"));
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
    let mut messages = Vec::new();
    for package in ["rocketmq-client", "rocketmq-transport"] {
        add_messages(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(package).join("src"),
            &mut messages,
        );
    }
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

/// Adds the message of each warning and error that the library logs below `path`, with its placeholders.
fn add_messages(path: &Path, messages: &mut Vec<String>) {
    if path.is_dir() && !path.ends_with("bin") {
        return fs::read_dir(path)
            .expect("a folder")
            .for_each(|it| add_messages(&it.expect("a file").path(), messages));
    }
    // The line of a failed request has a fault matrix of its own.
    if path.extension().is_none_or(|end| end != "rs")
        || path.ends_with("rocketmq-transport/src/observe/log.rs")
    {
        return;
    }
    let source = fs::read_to_string(path).expect("UTF-8");
    // The log of messages gets its text from its callers: as an argument, or in a variable `text`.
    for start in ["warn!(", "error!(", "log.warn(", "unreadable::report(", "let text = "] {
        if start.starts_with("let") && !path.iter().any(|folder| folder == "consumer") {
            continue;
        }
        for (at, _) in source.match_indices(start) {
            let literals = literals_of_statement(&source[at..]);
            let sentences = Vec::from_iter(literals.iter().filter(|text| text.contains(' ')).cloned());
            let is_passed_on = !start.contains('!') || literals.last().is_some_and(|text| text == "{text}");
            assert!(is_passed_on || !sentences.is_empty(), "no message in {}: {literals:?}", path.display());
            messages.extend(sentences);
        }
    }
}

/// The string literals up to the end of the call or statement with which `source` begins.
fn literals_of_statement(source: &str) -> Vec<String> {
    let (mut literals, mut depth) = (Vec::new(), 0);
    for (index, part) in source.split('"').enumerate() {
        if index % 2 == 1 {
            literals.push(part.to_owned());
            continue;
        }
        for character in part.chars() {
            depth += i32::from(character == '(') - i32::from(character == ')');
            if depth == 0 && matches!(character, ')' | ';') {
                return literals;
            }
        }
    }
    literals
}
