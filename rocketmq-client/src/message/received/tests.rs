//! Messages are read from each format that a broker stores, and corrupt ones do no harm.

mod batches;
mod buffered;
mod compressed;
mod corrupt;
mod java;
mod memory;

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;

use super::{CorruptMessage, DecodeLimits, ReceivedMessage, decode};
use crate::message::stored::StoredRecord;

/// A record with a text as its body.
fn record(queue_offset: i64, body: impl Into<Bytes>) -> StoredRecord {
    StoredRecord {
        queue_id: 3,
        flag: 7,
        queue_offset,
        log_offset: 4_096,
        sys_flag: 0,
        born_timestamp: 1_700_000_000_000,
        born_host: ([10, 0, 0, 9], 50_000).into(),
        store_timestamp: 1_700_000_000_005,
        store_host: ([10, 0, 0, 1], 10_911).into(),
        reconsume_times: 0,
        prepared_offset: 0,
        body: body.into(),
        topic: "orders".into(),
        properties: "UNIQ_KEY\u{1}K1\u{2}TAGS\u{1}fruit\u{2}KEYS\u{1}a b\u{2}x\u{1}1\u{2}".into(),
    }
}

/// The body of a response.
fn response<'r>(records: impl IntoIterator<Item = &'r StoredRecord>) -> Bytes {
    records.into_iter().flat_map(Vec::from).collect()
}

fn read(response: Bytes) -> Vec<Result<ReceivedMessage, CorruptMessage>> {
    decode(response, &Arc::from("broker-a"), DecodeLimits::default()).collect()
}

fn read_one(record: &StoredRecord) -> Result<ReceivedMessage, CorruptMessage> {
    let [message] = read(response([record])).try_into().expect("one message");
    message
}

#[test]
fn only_a_space_separates_keys_as_in_the_index_of_brokers() {
    let properties = "KEYS\u{1} 订单\u{3000}17  a\tb ".into();
    let message = read_one(&StoredRecord { properties, ..record(0, "") }).unwrap();
    assert_eq!(message.keys().collect::<Vec<_>>(), ["订单\u{3000}17", "a\tb"]);
}

#[test]
fn a_message_has_everything_that_is_stored() {
    let message = read_one(&record(77, "two apples")).unwrap();
    assert_eq!((message.topic(), &message.body()[..], message.flag()), ("orders", &b"two apples"[..], 7));
    assert_eq!((message.message_id(), message.tag()), ("K1", Some("fruit")));
    assert_eq!(message.keys().collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!((message.property("x"), message.property("y")), (Some("1"), None));
    assert_eq!(message.properties().count(), 4);
    assert_eq!((message.queue().to_string(), message.queue_offset()), ("orders@broker-a:3".into(), 77));
    assert_eq!(message.born_at(), UNIX_EPOCH + Duration::from_millis(1_700_000_000_000));
    assert_eq!(message.stored_at(), UNIX_EPOCH + Duration::from_millis(1_700_000_000_005));
    assert_eq!((message.born_host().to_string(), message.attempt()), ("10.0.0.9:50000".into(), 1));
    assert_eq!((message.record_offset(), message.check_point()), (77, None));
    assert_eq!(
        format!("{message:?}"),
        r#"ReceivedMessage { topic: "orders", message_id: "K1", queue: orders@broker-a:3, queue_offset: 77, attempt: 1, bytes: 10, .. }"#
    );
}

#[test]
fn a_message_without_properties_has_the_id_of_its_broker() {
    let message = read_one(&StoredRecord { properties: String::new(), ..record(0, "") }).unwrap();
    assert_eq!(message.message_id(), "0A00000100002A9F0000000000001000");
    assert_eq!((message.tag(), message.keys().count(), message.properties().count()), (None, 0, 0));
}

#[test]
fn ipv6_hosts_and_long_topics_are_read() {
    let host = ([0, 0, 0, 0, 0, 0, 0, 1], 10_911).into();
    let topic = "t".repeat(200);
    for (born_host, store_host) in
        [(host, host), (record(0, "").born_host, host), (host, record(0, "").store_host)]
    {
        let stored = StoredRecord { born_host, store_host, topic: topic.clone(), ..record(5, "body") };
        let message = read_one(&stored).unwrap();
        assert_eq!((message.born_host(), message.topic(), message.queue_offset()), (born_host, &*topic, 5));
    }
}

#[test]
fn times_that_cannot_be_represented_are_the_epoch() {
    for born_timestamp in [-1, i64::MIN] {
        let message = read_one(&StoredRecord { born_timestamp, ..record(0, "") }).unwrap();
        assert_eq!(message.born_at(), UNIX_EPOCH);
    }
    let message = read_one(&StoredRecord { born_timestamp: i64::MAX, ..record(0, "") }).unwrap();
    assert!(message.born_at() >= UNIX_EPOCH);
}

#[test]
fn a_retry_has_its_original_topic_and_its_attempt() {
    let retry = StoredRecord {
        topic: "%RETRY%group".into(),
        reconsume_times: 2,
        properties: "RETRY_TOPIC\u{1}orders\u{2}POP_CK\u{1}0 1 2\u{2}".into(),
        ..record(0, "body")
    };
    let mut message = read_one(&retry).unwrap();
    assert_eq!((message.topic(), message.queue().topic(), message.attempt()), ("orders", "%RETRY%group", 3));
    assert_eq!(message.check_point(), Some("0 1 2"));

    let shared = message.clone();
    message.set_attempt(5);
    message.set_topic("fruit".into());
    assert_eq!((message.topic(), message.attempt()), ("fruit", 5));
    assert_eq!((shared.topic(), shared.attempt()), ("orders", 3));

    // Only a retry topic hides the original one.
    let message = read_one(&StoredRecord { topic: "apples".into(), ..retry }).unwrap();
    assert_eq!(message.topic(), "apples");
}
