//! The requests in flight, on SIGUSR1 and in the summary.

use serde_json::Value;

use crate::{
    process::{EXPIRY_MS, RunningProcess, rmq},
    stub_broker::StubBroker,
};

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
async fn sigusr1_lists_the_requests_in_flight_and_changes_nothing() {
    let (server, broker) = StubBroker::start(None).await;
    let line = format!("produce --namesrv {} --topic t --output json", server.local_addr());
    let mut running = RunningProcess::start(&line);
    broker.arrived.acquire().await.expect("it is never closed").forget();
    for _ in 0..2 {
        running.signal("USR1").await;
        running.wait_for_stderr("in flight: ").await;
        running.wait_for_stderr("request 310 opaque").await;
    }
    broker.allowed.add_permits(1);
    assert_eq!(running.event().await["outcome"], "stored");
    assert_eq!(running.event().await.get("in_flight"), None, "no request is in flight");
    let (status, rest) = running.end().await;
    assert_eq!(status, Some(0));
    assert!(rest.lines().all(|line| line.contains("request 34 opaque")), "not only heartbeats: {rest}");
}

#[tokio::test]
async fn the_report_lists_the_messages_whose_responses_may_still_come() {
    let (server, _broker) = StubBroker::start(None).await;
    let address = server.local_addr();
    let line = format!("produce --namesrv {address} --topic t --count 2 --timeout {EXPIRY_MS} --attempts 1");
    let json_line = format!("{line} --output json");
    let (json, text) = tokio::join!(rmq(&json_line), rmq(&line));
    let (_, summary) = json.events();
    let left = &summary["in_flight"];
    assert_eq!(left["omitted"], 0);
    let requests = left["requests"].as_array().expect("a list");
    assert_eq!(requests.len(), 2, "{left}");
    for request in requests {
        assert_eq!((&request["request"], &request["stage"]), (&310.into(), &Value::Null), "{left}");
        assert_eq!(request["peer"], address.to_string(), "{left}");
        assert!(request["age_ms"].as_u64() >= Some(EXPIRY_MS), "{left}");
    }
    assert!(text.out.contains("\nin flight: 2\n  request 310 opaque "), "{text:?}");
}
