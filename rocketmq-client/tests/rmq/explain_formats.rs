//! `rmq explain` finds the client's lines in what other formatters and collectors make of them.

use serde_json::{Map, Value, json};

use crate::explain::explain;

/// One event in each format, tracing's own first. `number` is its level in bunyan.
fn formats((level, number): (&str, u8), target: &str, message: &str, fields: &Value) -> Vec<String> {
    let members = || fields.as_object().expect("an object").iter();
    let with = |object: Value, rename: fn(&str) -> String| {
        let own = object.as_object().expect("an object").clone();
        Value::from(Map::from_iter(members().map(|(name, it)| (rename(name), it.clone())).chain(own)))
    };
    let flat = |object| with(object, str::to_owned);
    // As in the client's lines, the code or the event is the first field, and the error the last.
    let mut ordered = Vec::from_iter(members());
    ordered.sort_by_key(|(name, _)| (*name != "code_id" && *name != "event", *name == "error"));
    let pairs = String::from_iter(ordered.iter().map(|(name, value)| format!(" {name}={value}")));
    let text = format!("{message}{pairs}");
    let event = json!({ "level": level, "target": target, "fields": flat(json!({ "message": message })) });
    let lower = level.to_lowercase();
    let texts = [
        format!("{level} {target}: {text}"),
        format!("2026-12-01T10:00:00Z  {level} {text}"),
        format!("{level} {text}").replace(' ', "\u{a0}"),
        format!("{level} job{{id=7}}: {text}"),
        format!("{level} worker: src/log.rs:7: {text}"),
        format!("[2026-12-01T10:00:00Z {level}  {target}] {text}"),
        format!("2026-12-01T10:00:00+00:00 {level} {target} - {text}"),
        format!("[{lower}] [{target}] {text}"),
        format!("INFO stdout {level} {target}: {text}"),
        format!("ts=2026-12-01T10:00:00Z level={lower} target={target} message={message:?}{pairs}"),
        format!("level={lower} msg={message:?}{pairs}"),
    ];
    let journald = json!({ "PRIORITY": (8 - number / 10).to_string(), "TARGET": target, "MESSAGE": message });
    let objects = [
        json!({ "level": level, "fields": event["fields"] }),
        flat(json!({ "v": 0, "level": number, "target": target, "msg": format!("[JOB - EVENT] {message}") })),
        flat(
            json!({ "log.level": lower, "log.logger": target, "message": message, "fields": { "stage": "live" } }),
        ),
        with(json!({ "severity": level, "target": target, "message": message }), |it| it.replace("_i", "I")),
        with(journald, |name| format!("F_{}", name.to_uppercase())),
        json!({ "severity_text": level, "body": message, "attributes": fields }),
        json!({ "level": level, "target": target, "message": text }),
        json!({ "message": event.to_string(), "fields": { "stage": "live" } }),
        json!({ "message": event.to_string(), "logger": target, "level": "info" }),
        json!({ "records": [event] }),
    ];
    texts.into_iter().chain(objects.iter().map(Value::to_string)).collect()
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_failure_and_a_warning_give_the_same_finding_in_each_format() {
    let failure = json!({
        "code_id": "RMQ-T06", "stage": "Connect", "certainty": "NotSent", "elapsed_ms": 5, "broker": "a",
    });
    let warning = json!({ "event": "handler_failed", "group": "g", "error": "no stock" });
    let facts = |summary: Value| json!([summary["findings"], summary["warnings"][0]["cause"]]);
    for (target, message, fields) in [
        ("rocketmq::request", "send failed: connection refused", failure),
        ("rocketmq_client::consumer", "the handler has failed", warning),
    ] {
        let lines = formats(("WARN", 40), target, message, &fields);
        let expected = facts(explain(&lines[0]).await.1);
        assert_eq!(expected[0][0]["affected"], 1);
        for line in &lines {
            assert_eq!(facts(explain(line).await.1), expected, "{line}");
        }
        let (_, summary) = explain(formats(("DEBUG", 20), target, message, &fields).join("\n")).await;
        assert_eq!(summary["other_lines"], lines.len(), "{summary}");
    }
}

#[tokio::test]
async fn a_line_in_an_unknown_format_is_counted_and_one_of_another_program_is_not() {
    let event = json!({ "level": "WARN", "target": "rocketmq_client", "message": "keys are stuck", "event": "keys_stuck" });
    for (line, kind) in [
        (
            r#"{"sev":"W","src":"rocketmq_client::x","text":"keys are stuck","event":"keys_stuck"}"#,
            "unreadable_lines",
        ),
        (&json!({ "values": [["1", event.to_string()]] }).to_string(), "unreadable_lines"),
        (&json!({ "records": [event, event] }).to_string(), "unreadable_lines"),
        ("[2026-12-01T10:00:00Z WARN  rocketmq::request] send failed: dead", "unreadable_lines"),
        ("WARN worker: the handler has failed event=handler_failed error=no stock", "unreadable_lines"),
        ("WARN shop::http: the handler has failed event=handler_failed topic=t", "other_lines"),
        ("WARN rdkafka::consumer: storing offsets failed topic=t", "other_lines"),
        (
            r#"{"level":"WARN","target":"shop","fields":{"message":"keys are stuck","event":"keys_stuck"}}"#,
            "other_lines",
        ),
    ] {
        assert_eq!(explain(line).await.1[kind], 1, "{line}");
    }
}
