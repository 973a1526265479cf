//! `rmq message track` with an index like that of Apache's brokers: it outlives a topic, and has timers.

use bytes::BufMut as _;
use rocketmq_transport::Command;
use serde_json::{Value, json};

use crate::scripted_cluster::{Reply, ScriptedCluster};

/// A stored record in queue 0. Its offset in the log is its store time.
fn record(topic: &str, offset: i64, stored_ms: i64, properties: &[(&str, &str)]) -> Vec<u8> {
    let host = [127, 0, 0, 1, 0, 0, 0, 1];
    let properties =
        String::from_iter(properties.iter().map(|(name, value)| format!("{name}\x01{value}\x02")));
    let mut record = Vec::new();
    record.put_u32(0xDAA3_20A7);
    record.put_bytes(0, 12); // The checksum, the queue and the flag.
    record.put_i64(offset);
    record.put_i64(stored_ms);
    record.put_u32(0); // The system flags.
    for _born_and_stored in 0..2 {
        record.put_i64(stored_ms);
        record.put_slice(&host);
    }
    record.put_bytes(0, 16); // The retries, the transaction and the length of the body.
    record.put_u8(topic.len().try_into().expect("a short name"));
    record.put_slice(topic.as_bytes());
    record.put_u16(properties.len().try_into().expect("few properties"));
    record.put_slice(properties.as_bytes());
    [&u32::try_from(record.len() + 4).expect("a short record").to_be_bytes(), &record[..]].concat()
}

/// The place of each message with the key `k`, and its state in the group `g`, by its id.
async fn track(cluster: &ScriptedCluster) -> Value {
    let out = cluster.run("message track -t t --key k -g g --output json", 0).await.out;
    let messages = Vec::from_iter(out.lines().map(|line| line.parse::<Value>().expect(line)));
    let entry = |it: &Value| json!([it["place"], it["groups"][0]["state"]]);
    Value::from_iter(messages.iter().map(|it| (it["msg_id"].as_str().expect("an id"), entry(it))))
}

/// The index of `a` has two messages at offset 0, which the group has passed.
fn reused_offset(broker: &str, request: &Command, first_ms: Option<i64>) -> Reply {
    match request.code().0 {
        QUERY if broker == "a" && request.field("topic").as_deref() == Some("t") => {
            let stored = |(id, ms)| record("t", 0, ms, &[("UNIQ_KEY", id), ("KEYS", "k")]);
            Reply::Body([("old", 1000), ("new", 2000)].map(stored).concat())
        }
        QUERY => Reply::text(""),
        FIRST_STORE_TIME => first_ms.map_or(Reply::NO_PERMISSION, |ms| Reply::Field("timestamp", ms)),
        END => Reply::Field("offset", 0),
        COMMITTED => Reply::Field("offset", 1),
        MEMBERS => Reply::NOT_ONLINE,
        _ => Reply::NO_PERMISSION,
    }
}

#[tokio::test]
async fn a_message_of_a_deleted_topic_is_no_longer_stored_and_no_group_has_passed_it() {
    let (removed, passed) = (["removed", "unknown"], ["topic", "passed"]);
    // The queue begins with the second message, is empty, or cannot be checked.
    for (first_ms, old, new) in
        [(Some(2000), removed, passed), (Some(-1), removed, removed), (None, passed, passed)]
    {
        let cluster = ScriptedCluster::start(&["t"], move |name, it| reused_offset(name, it, first_ms)).await;
        assert_eq!(track(&cluster).await, json!({"old": old, "new": new}), "{first_ms:?}");
        let out = cluster.run("message track -t t --key k -g g", 0).await.out;
        assert_eq!(out.contains("is no longer stored"), old == removed, "{out}");
    }
}

#[tokio::test]
async fn a_recall_is_found_by_the_key_of_its_message() {
    let cluster = ScriptedCluster::start(&["t"], |broker, request| {
        let timer = |id, ms, own| {
            record(TIMERS, ms, ms, &[("UNIQ_KEY", id), ("REAL_TOPIC", "t"), ("TIMER_OUT_MS", "9000"), own])
        };
        let (recalled, kept) = (timer("one", 1, ("KEYS", "k")), timer("two", 2, ("KEYS", "k")));
        let has_timers = broker == "a" && request.field("topic").as_deref() == Some(TIMERS);
        Reply::Body(match request.field("key").as_deref().filter(|_| has_timers) {
            Some("k") => [recalled, kept].concat(),
            Some("one") => [recalled, timer("one", 3, ("TIMER_DEL_UNIQKEY", "one"))].concat(),
            Some("two") => kept,
            _ => Vec::new(),
        })
    });
    assert_eq!(track(&cluster.await).await, json!({"one": ["recalled", null], "two": ["delayed", null]}));
}

const TIMERS: &str = "rmq_sys_wheel_timer";
const QUERY: i32 = 12;
const COMMITTED: i32 = 14;
const END: i32 = 30;
const FIRST_STORE_TIME: i32 = 32;
const MEMBERS: i32 = 203;
