//! Values as people type them, and the options for rates, logs and completions.

use std::time::{Duration, Instant, UNIX_EPOCH};

use rocketmq_client::{EmbeddedBroker, FaultSite, QueuePosition};
use rocketmq_transport::{Destinations, Socks5Proxy};
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;

use crate::process::{ProcessOutput, RunningProcess, command, rmq, rmq_with_input};

async fn offsets_at(broker: &EmbeddedBroker, zone: &str, time: &str) -> ProcessOutput {
    let args = ["offsets", "--namesrv", broker.namesrv().as_str(), "--topic", "t", "--at", time];
    command(args).env("TZ", zone).output().await.expect("the program starts").into()
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_time_without_a_zone_is_local_and_its_instant_is_echoed() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let ten = "2026-12-01T02:00:00.000Z (2026-12-01 10:00:00 +08:00 local time)";
    for (time, instant) in [
        ("20261201100000", ten),
        ("202612011000", ten),
        ("20261201100000250", "2026-12-01T02:00:00.250Z"),
        ("1796119200", "2026-12-01T10:00:00.000Z"),
        ("2026-12-01T10:00:00+08:00", ten),
        ("2026-12-01 10:00:00", ten),
        ("2026/12/1 10:00", ten),
        ("2026-12-01#10:00:00:000", ten),
        ("2026-12-01", "2026-11-30T16:00:00.000Z"),
        ("20261201", "2026-11-30T16:00:00.000Z"),
    ] {
        let ended = offsets_at(&broker, "CST-8", time).await;
        let is_echoed = ended.err.starts_with(&format!("note: {time:?} is {instant}"));
        assert!(ended.code == Some(0) && is_echoed, "{time}: {ended:?}");
    }
    for (zone, time, reason) in [
        ("CET-1CEST,M3.5.0,M10.5.0/3", "2026-03-29 02:30", "skips or repeats"),
        ("CET-1CEST,M3.5.0,M10.5.0/3", "2026-10-25 02:30", "skips or repeats"),
        ("Asia/Nowhere", "2026-12-01", "TZ variable is not a known time zone"),
    ] {
        let ended = offsets_at(&broker, zone, time).await;
        assert!(ended.code == Some(2) && ended.err.contains(reason), "{time}: {ended:?}");
    }
}

#[tokio::test]
async fn the_offset_is_that_of_the_time_that_is_meant() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    rmq(&format!("produce --namesrv {} --topic t", broker.namesrv())).await;
    for (time, offset) in [("20201201100000", "0"), ("4102444800", "1"), ("-1h", "0"), ("EARLIEST", "0")] {
        let ended = offsets_at(&broker, "UTC0", time).await;
        assert_eq!(ended.out.split_whitespace().last(), Some(offset), "{time}: {ended:?}");
    }
}

#[tokio::test]
async fn options_have_short_forms_units_and_any_case() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let target = format!("-n {} -t t", broker.namesrv());
    let ended = rmq(&format!("produce {target} --size 4k --timeout 30s --output JSON")).await;
    assert_eq!(ended.events().0[0]["budget_ms"], 30_000);
    let options = "-g g --mode Pull --from -1h --count 1 --idle-timeout 1m --max-body-bytes 1M";
    let ended = rmq(&format!("consume {target} {options}")).await;
    assert_eq!((ended.code, ended.out.trim().len()), (Some(0), 4_096), "{}", ended.err);
}

#[tokio::test]
async fn lists_may_have_blanks_quotes_and_line_breaks() {
    let broker = EmbeddedBroker::start().await.unwrap();
    for form in ["@; ", "\u{feff}@\r\n", "\"@\"", ";@；"] {
        let list = form.replace('@', broker.namesrv().as_str());
        let map = form.replace('@', "a:1 = b:1\r\nc=d");
        let by_option = command(["topic", "list", "--namesrv", &list, "--map", &map]).output().await;
        let by_variable = command(["topic", "list"]).env("NAMESRV_ADDR", &list).output().await;
        for ended in [by_option.unwrap(), by_variable.unwrap()] {
            assert!(ended.status.success(), "{form}: {ended:?}");
        }
    }
}

#[test]
fn values_of_the_builders_may_come_from_a_line_of_a_file() {
    assert_eq!("\u{feff}u:p@h:1 \r\n".parse::<Socks5Proxy>().unwrap(), "u:p@h:1".parse().unwrap());
    assert_eq!(" *.example\r".parse::<Destinations>().unwrap(), "*.example".parse().unwrap());
    let time = QueuePosition::Time(UNIX_EPOCH + Duration::from_secs(1_796_119_200));
    for text in ["\u{feff}2026-12-01T10:00:00Z\r", "2026-12-01 18:00:00+08:00", "2026-12-01T06:30:00-03:30"] {
        assert_eq!(text.parse(), Ok(time), "{text}");
    }
    for text in ["2026-12-01 10:00:00", "2026-12-01T10:00:00+25:00", "1970-01-01T00:00:00+01:00", "-"] {
        assert!(text.parse::<QueuePosition>().is_err(), "{text}");
    }
}

#[tokio::test]
async fn filler_in_place_of_piped_input_gets_a_warning() {
    let ended = rmq_with_input("produce --embedded", b"").await;
    assert!(ended.code == Some(0) && ended.err.contains("`--file -`"), "{ended:?}");
    assert_eq!(rmq_with_input("produce --embedded --size 1", b"").await.err, "");
    assert_eq!(rmq("produce --embedded").await.err, "");
}

#[tokio::test]
async fn a_rate_holds_for_all_workers_together_and_does_not_delay_the_end() {
    for (content, input) in [("--count 4", ""), ("--file -", "a\nb\nc\nd\n")] {
        let began = Instant::now();
        let ended =
            rmq_with_input(&format!("produce --embedded --rate 10 {content}"), input.as_bytes()).await;
        assert!(ended.out.contains("4 of 4") && began.elapsed() >= Duration::from_millis(300), "{ended:?}");
    }
    assert_eq!(rmq("produce --embedded --rate 1/h").await.code, Some(0));
    assert_eq!(rmq_with_input("produce --embedded --rate 1/h --file -", b"a\n").await.code, Some(0));
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[cfg_attr(unix, ignore = "long: tests/run has it")]
#[tokio::test]
async fn an_interrupt_ends_the_wait_for_the_rate_and_the_run_is_incomplete() {
    for content in ["--count 2", "--file -"] {
        let mut process =
            RunningProcess::start(&format!("produce --embedded --rate 1/h --output json {content}"));
        process.stdin.write_all(b"a\nb\n").await.unwrap();
        assert_eq!(process.event().await["outcome"], "stored");
        process.signal("INT").await;
        assert_eq!(process.event().await["messages"], 1);
        assert_eq!(process.end().await.0, Some(1));
    }
}

#[tokio::test]
async fn a_json_log_has_the_fields_of_a_failed_request() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    broker.set_faults(FaultSite::EveryBroker, ["code=310,never".parse().unwrap()]).unwrap();
    let options = "-t t --timeout 1s --attempts 1 --output json --log-format json";
    let ended = rmq(&format!("produce -n {} {options}", broker.namesrv())).await;
    let events: Vec<Value> = ended.err.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let is_failure =
        |event: &Value| event["target"] == "rocketmq::request" && event["fields"]["stage"].is_string();
    assert!(events.iter().any(is_failure), "{ended:?}");
}

#[tokio::test]
async fn each_shell_has_completions() {
    for shell in ["bash", "zsh", "fish", "powershell", "elvish"] {
        let ended = rmq(&format!("completions {shell}")).await;
        assert!(ended.code == Some(0) && ended.out.contains("sharding-key"), "{shell}: {}", ended.err);
    }
}

#[tokio::test]
async fn a_filter_that_looks_like_an_expression_gets_a_warning_and_stays_a_tag() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let target = format!("--namesrv {} --topic t", broker.namesrv());
    rmq(&format!("produce {target} --tag a>5 --body x")).await;
    let ended = rmq(&format!("consume {target} --group g --from earliest --count 1 --filter a>5")).await;
    assert!(ended.out == "x\n" && ended.err.contains("use --sql"), "{ended:?}");
}
