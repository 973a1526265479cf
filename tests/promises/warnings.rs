//! The warnings of both crates and the events that `rmq explain` knows are the same.

mod log_calls;

use std::{collections::BTreeSet, path::Path};

use rocketmq_client::explain::EVENTS;

#[test]
fn each_warning_has_an_event_and_each_event_is_logged() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let sources = log_calls::scan(&root).unwrap();
    for call in sources.calls.iter().filter(|call| call.level == "warn" || call.level == "error") {
        // Only the line of a failed request has no fixed message. The fault matrix checks its fields.
        let Some(message) = &call.message else { continue };
        assert!(call.fields.iter().any(|field| field == "event"), "no event: {message}");
    }
    let known = BTreeSet::from_iter(EVENTS.iter().map(|event| event.name.to_owned()));
    assert_eq!(known.len(), EVENTS.len(), "a name is used twice");
    let unmatched = Vec::from_iter(known.symmetric_difference(&sources.events));
    assert!(unmatched.is_empty(), "only in the log calls, or only in explain/events.rs: {unmatched:?}");
}

#[test]
fn each_line_about_a_consumer_names_its_group() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut calls = log_calls::scan_folders(&root, &["rocketmq-client/src/consumer"]).unwrap().calls;
    assert!(!calls.is_empty());
    calls.retain(|call| call.level != "debug" && !call.fields.iter().any(|field| field == "group"));
    assert!(calls.is_empty(), "{calls:?}");
}
