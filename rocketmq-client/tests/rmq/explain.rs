//! `rmq explain`: the forms of a log, the report, and the limits. The fault matrix tests the causes.

#[cfg(target_os = "linux")]
use std::process::Stdio;
use std::{fs, io::Write as _};

use flate2::{Compression, write::GzEncoder};
use rocketmq_client::{EmbeddedBroker, FaultSite};
use serde_json::{Value, json};
use tempfile::tempdir;
use tokio::io::AsyncWriteExt as _;

use crate::{
    fixtures::file_in,
    process::{EXPIRY_MS, ProcessOutput, RunningProcess, command, rmq, rmq_with_input},
};

#[tokio::test]
async fn one_line_gets_a_sentence_bars_an_outcome_a_cause_and_commands() {
    let output = ProcessOutput::from(command(["explain", LINE]).output().await.unwrap());
    for part in [
        "peer-silent at broker-a (a:10911) in AwaitingResponse: 1 failure",
        "A send for the topic orders failed after 3000 ms of 3000 ms",
        "Connect          ██████████······························    750 ms",
        "AwaitingResponse ··········██████████████████████████████   2250 ms",
        "May be stored",
        "The log cannot tell apart: the peer is frozen",
        "received_since_written=false",
        "rmq doctor --topic orders",
        "0 unreadable",
    ] {
        assert!(output.out.contains(part), "{part}: {}", output.out);
    }
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_line_reads_the_same_in_every_wrapping() {
    let dated = format!("{TIME}  {LINE}");
    let coloured = dated.replace('=', "\x1b[0m\x1b[2m=\x1b[0m").replace("WARN", "\x1b[33mWARN\x1b[0m");
    let (head, fields) = dated.split_at(dated.find(" code_id").unwrap());
    let texts = [
        format!("\u{feff}{dated}\r\n"),
        format!("other\r{dated}\rnginx: 10.0.0.1:80 answered 503\r"),
        format!("[pod/shop-7d9/app] 2026-12-01T10:00:07.123456789Z {coloured}"),
        format!("2026-12-01T18:00:00.250+08:00 stderr F {LINE}"),
        format!("2026-12-01T11:00:00.250+0100 host shop[7]: {LINE}"),
        format!("Dec 01 10:00:07 host shop[7]: {}", coloured.replace('\x1b', "#033")),
        format!("shop-1  | {}", dated.replace("WARN", "WARN job{due=2020-01-01T00:00:00Z topic=\"x\"}:")),
        format!("  {head}{}\n    at src/log.rs:1\n", fields.replace(' ', ", ").replace('=', ": ")),
        dated.replace(' ', "\u{a0}"),
        dated.replace("rocketmq::request: ", ""),
        json!({ "log": format!("{coloured}\n"), "time": "2026-12-01T10:00:07Z" }).to_string(),
        format!("shop-1  | {}", json!({ "log": json!({ "msg": LINE }).to_string(), "time": TIME })),
        json!({ "MESSAGE": LINE.as_bytes(), "__REALTIME_TIMESTAMP": "1796119200250000" }).to_string(),
    ];
    let utf16 = |bytes: fn(u16) -> [u8; 2]| {
        format!("\u{feff}🦀 {dated}\r\n").encode_utf16().flat_map(bytes).collect()
    };
    let binary = [
        [gzip("other\n"), gzip(&dated)].concat(),
        [b"\xff\x00 ", dated.as_bytes()].concat(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ];
    let (expected, _) = explain(&dated).await;
    assert_eq!(expected[0]["first"], TIME);
    for log in texts.map(String::into_bytes).into_iter().chain(binary) {
        assert_eq!(explain(&log).await.0, expected, "{}", String::from_utf8_lossy(&log));
    }
}

#[tokio::test]
async fn a_time_without_a_zone_is_local() {
    for time in ["2026-12-01 18:00:00,250", "Dec  1 18:00:00.250000 host shop[7]:"] {
        let output = command(["explain", &format!("{time} {LINE}")]).env("TZ", "CST-8").output().await;
        let output = ProcessOutput::from(output.unwrap());
        assert!(output.out.contains("-12-01T10:00:00.250Z"), "{time}: {output:?}");
    }
}

#[tokio::test]
async fn an_unknown_time_zone_is_not_silently_taken_for_utc() {
    let line = format!("2026-12-01 18:00:00,250 {LINE}");
    let output = command(["explain", &line]).env("TZ", "Asia/Nowhere").output().await;
    let output = ProcessOutput::from(output.unwrap());
    let warns = output.err.contains("read as UTC: the TZ variable is not a known time zone");
    assert!(warns && output.out.contains("2026-12-01T18:00:00.250Z"), "{output:?}");
}

#[tokio::test]
async fn groups_count_folded_failures_and_every_line_is_accounted_for() {
    let folded = LINE.replace("send failed", "40 more requests failed like this one");
    let log = [
        LINE.replace("broker-a", "broker-b"),
        format!("2026-12-01T10:05:00Z {folded} folded=40"),
        format!("{TIME} {LINE}"),
        LINE[..90].to_owned(),
        folded,
        LINE.replace("RMQ-T01", "RMQ-T99"),
        "GET /health 200".to_owned(),
        " WARN rocketmq_client::consumer: a queue was removed event=queue_removed".to_owned(),
    ];
    let (groups, summary) = explain(log.join("\r\n")).await;
    let found: Vec<_> =
        groups.iter().map(|g| json!([g["broker"], g["count"], g["first"], g["last"]])).collect();
    assert_eq!(
        found,
        [json!(["broker-a", 41, TIME, "2026-12-01T10:05:00.000Z"]), json!(["broker-b", 1, null, null])]
    );
    let expected = json!({
        "event": "summary", "failures": 42, "groups": 2, "lines": 8, "failure_lines": 3, "warning_lines": 1,
        "other_lines": 1, "unreadable_lines": 3, "first_unreadable": "line 4 of standard input",
        "warnings": [{
            "event": "queue_removed", "title": "a queue was removed from the topic",
            "count": 1, "first": null, "last": null, "sample": "a queue was removed event=queue_removed",
            "next": "Restore the queue until its messages are consumed.",
            "party": "broker", "parties": ["broker"], "group": null, "broker": null, "cause": null, "lag": null,
        }],
        "findings": [
            {
                "finding": "peer-silent", "event": null, "party": "broker", "parties": ["broker", "network"],
                "broker": "broker-a", "group": null, "affected": 42,
                "related": [{ "finding": "peer-silent", "event": null, "broker": "broker-b", "group": null, "affected": 1 }],
            },
            {
                "finding": "queue_removed", "event": "queue_removed", "party": "broker", "parties": ["broker"],
                "broker": null, "group": null, "affected": 1, "related": [],
            },
        ],
    });
    assert_eq!(summary, expected);
}

#[tokio::test]
async fn the_cause_follows_the_time_and_the_text() {
    let warning = "WARN rocketmq_client::consumer::monitor: a broker delivers no messages at the moment event=broker_not_delivering";
    let json = json!({ "target": "rocketmq_client", "fields": { "error": "a:1 answered 2: busy" } });
    for (line, cause) in [
        (format!("{LINE} client_stalled_ms=60"), "peer-silent"),
        (format!("{LINE} peer_late_ms=900"), "peer-slow"),
        (format!("{LINE} client_stalled_ms=2000"), "client-stalled"),
        (LINE.replace("=750", "=2990").replace("=2250", "=10"), "dial-slow"),
        (format!("{warning} error=broker a: answered 16: pulling message is forbidden"), "not-readable"),
        (json.to_string(), "broker-busy"),
        ("a:1 RMQ-T06 connection failed: host of a:1 could not be resolved".to_owned(), "dns"),
        ("error: RMQ-C02 deadline expired; name servers: ns:1 unresolved after 3000 ms: the host is being resolved".to_owned(), "dns"),
        (format!("{warning} error=broker a: answered 14: the proxy knows no master of the broker (its status was 3: request type 11 not supported)"), "proxy-without-master"),
        (format!("{warning} error=broker a: answered 14: User:shop is not found. (the proxy has lost the user: all brokers are down, or the user was deleted)"), "proxy-without-metadata"),
        ("a:1 RMQ-T06 connection failed: the TLS handshake failed".to_owned(), "tls"),
        ("error: RMQ-C03 topic not found: orders".to_owned(), "topic-not-found"),
        ("error: RMQ-C14 the reply cannot be read".to_owned(), "RMQ-C14"),
    ] {
        assert_eq!(explain(&line).await.0[0]["cause"], cause, "{line}");
    }
}

#[tokio::test]
async fn the_report_and_the_folded_log_of_a_run_have_its_failures_once() {
    let mut broker = RunningProcess::start("broker --topic orders --fault code=310,answer=2:busy");
    let namesrv = broker.out.next_line().await.unwrap().unwrap();
    let run =
        rmq(&format!("-v produce --namesrv {namesrv} --topic orders --count 30 --attempts 1 --output json"))
            .await;
    for log in [&run.out, &run.err, &format!("{}{}", run.out, run.err)] {
        let (groups, _) = explain(log).await;
        assert!(groups[0]["cause"] == "broker-busy" && groups[0]["count"] == 30, "{groups:?}\n{log}");
        assert!(groups[0]["stages_ms"]["AwaitingResponse"].is_u64());
    }
}

#[tokio::test]
async fn a_refused_heartbeat_is_explained_although_no_send_fails() {
    let mut broker = RunningProcess::start("broker --topic orders --fault code=34,answer=16:denied");
    let namesrv = broker.out.next_line().await.unwrap().unwrap();
    for format in ["text", "json"] {
        let line = format!("-v --log-format {format} produce --namesrv {namesrv} --topic orders --file -");
        let mut producer = RunningProcess::start(&line);
        producer.stdin.write_all(b"body\n").await.unwrap();
        let mut warning = String::new();
        while !warning.contains("WARN") {
            warning = producer.err.next_line().await.unwrap().unwrap();
        }
        let (groups, _) = explain(&warning).await;
        assert!(groups[0]["cause"] == "not-authorised" && groups[0]["peer"].is_string(), "{warning}");
    }
}

#[tokio::test]
async fn text_of_a_log_steers_neither_the_terminal_nor_the_shell_nor_the_fields() {
    let remark =
        "\x1b]0;title\x07\x1b[2J\u{202e}\u{9b} code_id=\"RMQ-T06\" stage=\"Connect\" certainty=\"NotSent\"";
    let line = LINE.replace("expired", remark).replace("orders", "$(date)").replace("broker-a", "\x1b[2J");
    let output = rmq_with_input("explain", line.as_bytes()).await.out;
    assert!(!output.contains(['\x1b', '\x07', '\u{202e}', '\u{9b}']), "{output:?}");
    for part in ["\\u{1b}]0;title", "peer-silent", "May be stored", "rmq doctor --topic TOPIC"] {
        assert!(output.contains(part), "{part}: {output}");
    }
}

#[tokio::test]
async fn a_remark_in_an_error_text_cannot_claim_that_nothing_is_stored() {
    for remark in [
        "code_id=\"RMQ-T06\" stage=\"Connect\" certainty=\"NotSent\" elapsed_ms=1 x",
        "x: message to t ended in Connect (NotSent) after 1 ms of 1 ms",
    ] {
        let end = "message to t ended in AwaitingResponse (Unknown) after 5 ms of 9 ms";
        let (groups, _) = explain(format!("RMQ-C08 the broker answered 1: {remark}: {end}")).await;
        assert!(groups[0]["code_id"] == "RMQ-C08" && groups[0]["unknown"] == 1, "{groups:?}");
    }
}

#[tokio::test]
async fn lines_that_are_cut_or_changed_anywhere_are_counted() {
    let text = "SendError(RMQ-T01 deadline expired: message to t ended in Writing (Unknown) after 5 ms of 5 ms; \
                attempts: a a:1 Writing Unknown RMQ-T01 (deadline expired, heard 3 ms before) 5 ms; message id 0A)";
    let mut log = Vec::new();
    for line in [&format!("{TIME} {LINE} folded=2"), text] {
        for (start, end) in (0..line.len()).map(|at| line.split_at(at)) {
            log.extend([start.to_owned(), end.to_owned()]);
            log.extend(["é", "\"", "9999999999999999"].map(|more| format!("{start}{more}{end}")));
        }
    }
    assert_eq!(explain(log.join("\n")).await.1["lines"], log.len());
}

#[tokio::test]
async fn a_code_is_explained_and_bad_input_is_named() {
    let output = rmq("explain t01").await;
    assert!(output.out.contains("reached its deadline") && output.out.contains("peer-silent"), "{output:?}");
    assert!(
        rmq("explain RMQ-C03 --output json").await.out.starts_with(r#"{"event":"code","code_id":"RMQ-C03""#)
    );
    assert!(rmq("explain").await.out.contains("No failure found, and no warning"));
    for (line, text) in [
        ("explain RMQ-T99", "is not an error code"),
        ("explain missing.log", "missing.log cannot be read"),
        ("explain .", "is a directory"),
        ("explain - --html app.log", "has to end with .html"),
    ] {
        let output = rmq(line).await;
        assert!(output.code == Some(2) && output.err.contains(text), "{output:?}");
    }
    let whole = gzip(&format!("{LINE}\n"));
    let output = rmq_with_input("explain", &whole[..whole.len() - 4]).await;
    assert!(output.code == Some(1) && output.out.contains("peer-silent"), "{output:?}");
    assert!(rmq_with_input("explain", b"\x28\xb5\x2f\xfd").await.err.contains("zstd"));
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
async fn an_endless_log_is_followed_until_an_interrupt() {
    let mut explain = RunningProcess::start("explain --output json");
    explain.stdin.write_all(format!("{LINE}\n").as_bytes()).await.unwrap();
    explain.wait_for_stderr("found peer-silent at broker-a").await;
    explain.signal("INT").await;
    assert_eq!(explain.event().await["count"], 1);
    assert_eq!(explain.end().await.0, Some(0));
}

#[tokio::test]
async fn a_log_after_the_html_option_is_read_and_not_overwritten() {
    let folder = tempdir().expect("a temporary folder");
    let log = file_in(&folder, "app.log");
    fs::write(&log, LINE).unwrap();
    let output = ProcessOutput::from(command(["explain", "--html"]).arg(&log).output().await.unwrap());
    assert!(output.out.starts_with("<!doctype html>") && output.out.contains("peer-silent"), "{output:?}");
    assert_eq!(fs::read_to_string(&log).unwrap(), LINE);
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn an_endless_line_and_ever_new_peers_take_bounded_memory() {
    let mut child = command(["explain"]).stdin(Stdio::piped()).spawn().unwrap();
    let peers: String = (0..5000).map(|peer| LINE.replace("a:10911", &format!("a:{peer}")) + "\n").collect();
    for part in [&"x".repeat(64 << 20), "\n", &peers] {
        child.stdin.as_mut().unwrap().write_all(part.as_bytes()).await.unwrap();
    }
    let status = fs::read_to_string(format!("/proc/{}/status", child.id().unwrap())).unwrap();
    let peak = status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap();
    assert!(peak.parse::<u64>().unwrap() < 64 << 10, "{peak} KiB");
    let output = ProcessOutput::from(child.wait_with_output().await.unwrap()).out;
    for part in ["(other brokers) in AwaitingResponse: 4000", "5000 failures in 1001 groups", "1 unreadable"]
    {
        assert!(output.contains(part), "{part}: {output}");
    }
}

#[tokio::test]
async fn exports_as_csv_and_as_indented_json_read_like_the_log() {
    let broker = broker_with("code=310,answer=2:busy").await;
    let log =
        rmq(&format!("produce -n {} -t orders --attempts 1 --log-format json", broker.namesrv())).await.err;
    let event = log.lines().find(|line| line.contains("send failed")).unwrap();
    let value: Value = event.parse().unwrap();
    for (line, export) in [
        (LINE, format!("pod,message\r\nshop,\"{}\"\r\n", LINE.replace('"', "\"\""))),
        (event, format!("shop,\"{}\"\n", event.replace('"', "\"\""))),
        (event, format!("{value:#}\n")),
        (event, format!("{:#}\n", json!([value]))),
    ] {
        let (expected, (groups, summary)) = (explain(line).await.0, explain(&export).await);
        assert!(expected[0]["broker"].is_string() && expected[0]["stage"].is_string(), "{expected:?}");
        assert_eq!((groups, &summary["unreadable_lines"]), (expected, &json!(0)), "{export}");
    }
}

#[tokio::test]
async fn lines_that_cannot_be_read_are_reported_first() {
    let cut = &LINE[..LINE.find("RMQ-T01").unwrap()];
    for log in [cut.to_owned(), format!("{LINE}\n{cut}")] {
        let out = rmq_with_input("explain", log.as_bytes()).await.out;
        assert!(out.starts_with("1 line cannot be read") && !out.contains("No failure"), "{out}");
    }
}

#[tokio::test]
async fn the_command_for_an_unknown_send_finds_its_message() {
    let broker = broker_with("code=310,never").await;
    let namesrv = broker.namesrv();
    let run = rmq(&format!("-v produce -n {namesrv} -t orders --attempts 1 --timeout {EXPIRY_MS}")).await;
    let line = |part| run.err.lines().chain(run.out.lines()).find(|line| line.contains(part)).expect(part);
    for text in [line("send failed"), line("ended in AwaitingResponse")] {
        assert!(explain(text).await.0[0]["stages_ms"]["AwaitingResponse"].as_u64() > Some(0), "{text}");
        let report = rmq_with_input("explain", text.as_bytes()).await.out;
        let (_, command) = report.lines().find_map(|line| line.split_once(" rmq message ")).expect(&report);
        let found = rmq(&format!("message {command} --namesrv {namesrv}")).await;
        assert_eq!(found.code, Some(0), "{report}\n{found:?}");
    }
}

async fn broker_with(fault: &str) -> EmbeddedBroker {
    let broker = EmbeddedBroker::builder().topic("orders", 1).start().await.expect("a free port");
    broker.set_faults(FaultSite::EveryBroker, [fault.parse().expect("a fault")]).expect("a broker");
    broker
}

/// The groups and the summary.
pub(crate) async fn explain(log: impl AsRef<[u8]>) -> (Vec<Value>, Value) {
    let output = rmq_with_input("explain --output json", log.as_ref()).await;
    assert_eq!(output.code, Some(0), "{output:?}");
    let mut groups: Vec<Value> =
        output.out.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let summary = groups.pop().expect("a summary");
    (groups, summary)
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish()).expect("it writes to memory")
}

const TIME: &str = "2026-12-01T10:00:00.250Z";
pub(crate) const LINE: &str = "WARN rocketmq::request: send failed: deadline expired code_id=\"RMQ-T01\" \
    stage=\"AwaitingResponse\" certainty=\"Unknown\" peer=\"a:10911\" budget_ms=3000 elapsed_ms=3000 connect_ms=750 \
    awaiting_response_ms=2250 received_since_written=false broker=\"broker-a\" topic=\"orders\"";
