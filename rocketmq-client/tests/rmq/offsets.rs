//! `rmq offsets`: the offsets of queues, the lag of groups, and queues without a response.

use rocketmq_client::{Client, EmbeddedBroker, MessageQueue};
use serde_json::{Value, json};

use crate::process::{EXPIRY_MS, PATIENCE, ProcessOutput, RunningProcess, rmq};

/// `rmq broker` with these arguments and the topic `t` with four queues, and the address of its name server.
async fn broker(args: &str) -> (RunningProcess, String) {
    let mut broker = RunningProcess::start(&format!("broker --topic t:4 {args}"));
    let address = broker.out.next_line().await.expect("a line").expect("the address");
    (broker, address)
}

/// Sends `count` messages, which take the queues in turn.
async fn produce(address: &str, count: u32) {
    let sent = rmq(&format!("produce --namesrv {address} --topic t --count {count} --concurrency 1")).await;
    assert_eq!(sent.code, Some(0), "{sent:?}");
}

fn lines(output: &ProcessOutput) -> Vec<Value> {
    output.out.lines().map(|line| serde_json::from_str(line).expect("one object per line")).collect()
}

#[tokio::test]
async fn each_queue_has_its_offset_at_the_ends_and_at_a_time() {
    let (_broker, address) = broker("").await;
    produce(&address, 8).await;
    for (at, offset) in [
        ("", 2),
        ("--at latest", 2),
        ("--at earliest", 0),
        ("--at 0", 0),
        ("--at 2026-01-01T00:00:00Z", 0),
        ("--at 9999-12-31T23:59:59Z", 2),
    ] {
        let ended = rmq(&format!("offsets --namesrv {address} --topic t {at}")).await;
        assert_eq!((ended.code, ended.err.as_str()), (Some(0), ""), "{ended:?}");
        let rows = (0..4).map(|queue| format!("broker-0  {queue}      {offset}\n")).collect::<String>();
        assert_eq!(ended.out, format!("BROKER    QUEUE  OFFSET\n{rows}"), "{at}");
    }
    let ended = rmq(&format!("offsets --namesrv {address} --topic t --output json")).await;
    let row = |queue| json!({ "topic": "t", "broker": "broker-0", "queue_id": queue, "offset": 2 });
    assert_eq!(lines(&ended), [row(0), row(1), row(2), row(3)]);
}

#[tokio::test]
async fn a_group_has_its_lag_in_each_queue_and_in_total() {
    let (_broker, address) = broker("").await;
    produce(&address, 8).await;
    let client = Client::builder().namesrv(&address).build().unwrap();
    let queue = |id| MessageQueue::new("t", "broker-0", id);
    let commits = [(queue(0), 2), (queue(1), 1), (queue(2), 0)];
    client.offsets().timeout(PATIENCE).commit("readers", commits).await.into_complete().unwrap();
    let line = format!("offsets --namesrv {address} --topic t --group readers");
    let ended = rmq(&line).await;
    assert_eq!((ended.code, ended.err.as_str()), (Some(0), ""), "{ended:?}");
    let expected = "\
BROKER    QUEUE  COMMITTED  LATEST  LAG
broker-0  0      2          2       0
broker-0  1      1          2       1
broker-0  2      0          2       2
broker-0  3      -          2       -
total lag: 3 in 3 of 4 queues
";
    assert_eq!(ended.out, expected);
    let unknown = rmq(&format!("{line}-2")).await;
    assert!(unknown.out.ends_with("the group has committed no offset\n"), "{unknown:?}");
    let invalid = rmq(&format!("{line}.2")).await;
    assert_eq!((invalid.code, invalid.out.as_str()), (Some(2), ""), "{invalid:?}");
    assert!(invalid.err.contains("the consumer group is invalid"), "{invalid:?}");
    let rows = lines(&rmq(&format!("{line} --output json")).await);
    let row = |queue, committed: Value, lag: Value| {
        let queue = json!({ "topic": "t", "broker": "broker-0", "queue_id": queue });
        let offsets = json!({ "committed": committed, "latest": 2, "lag": lag });
        let members = [queue, offsets].map(|part| part.as_object().expect("an object").clone());
        Value::from_iter(members.into_iter().flatten())
    };
    assert_eq!(rows[1], row(1, 1.into(), 1.into()));
    assert_eq!(rows[3], row(3, Value::Null, Value::Null));
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_stalled_queue_gives_code_1_and_its_stage_while_the_others_are_printed() {
    let (_broker, address) = broker("--fault code=30,queue=2,never").await;
    produce(&address, 4).await;
    let line = format!("offsets --namesrv {address} --topic t --timeout {EXPIRY_MS}");
    let with = async |args: &str| rmq(&format!("{line} {args}")).await;
    let (ended, json, of_group) = tokio::join!(with(""), with("--output json"), with("--group readers"));
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let rows: Vec<_> = ended.out.lines().skip(1).collect();
    assert_eq!(
        (rows[0], rows[1], rows[3]),
        ("broker-0  0      1", "broker-0  1      1", "broker-0  3      1")
    );
    assert!(rows[2].starts_with("broker-0  2      -") && rows[2].contains("reading"), "{ended:?}");
    assert!(ended.err.starts_with("error: 1 of 4 queues have failed after "), "{ended:?}");
    assert!(ended.err.contains("(1 reading): t@broker-0:2 "), "{ended:?}");
    assert_eq!(ended.err.lines().count(), 1, "{ended:?}");

    assert_eq!(json.code, Some(1), "{json:?}");
    let rows = lines(&json);
    assert_eq!((&rows[1]["offset"], rows[1].get("error")), (&1.into(), None));
    assert_eq!((&rows[2]["offset"], &rows[2]["stage"]), (&Value::Null, &"reading".into()));
    assert_eq!((of_group.code, of_group.err.lines().count()), (Some(1), 1), "{of_group:?}");
}

#[tokio::test]
async fn a_topic_without_a_route_gives_code_1_and_its_name() {
    let broker = EmbeddedBroker::start().await.unwrap();
    for command in ["offsets", "route"] {
        let ended = rmq(&format!("{command} --namesrv {} --topic nosuch", broker.namesrv())).await;
        assert_eq!((ended.code, ended.out.as_str()), (Some(1), ""), "{ended:?}");
        assert!(ended.err.contains("RMQ-C03 topic not found") && ended.err.contains("nosuch"), "{ended:?}");
        assert_eq!(ended.err.lines().count(), 1, "{ended:?}");
    }
}
