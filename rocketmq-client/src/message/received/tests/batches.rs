//! Batches that are stored as one record.

use allocation_counter::measure;
use bytes::Bytes;

use super::{
    compressed::{ZLIB, compress},
    read, record, response,
};
use crate::message::{
    received::{CorruptMessageKind, DecodeLimits, decode_packed},
    stored::{BatchEntry, StoredRecord},
};

/// The bits of `sysFlag` for a batch.
const BATCH: i32 = 0xC0;

fn entry(index: usize) -> BatchEntry {
    BatchEntry {
        flag: i32::try_from(index).unwrap(),
        body: format!("body {index}").into(),
        properties: format!("UNIQ_KEY\u{1}K{index}\u{2}"),
    }
}

fn batch(entries: usize) -> StoredRecord {
    let body: Bytes = (0..entries).flat_map(|index| Vec::from(&entry(index))).collect();
    let properties = "UNIQ_KEY\u{1}all\u{2}POP_CK\u{1}0 1 2\u{2}".into();
    StoredRecord { sys_flag: BATCH, properties, ..record(100, body) }
}

#[test]
fn a_batch_is_split_into_its_messages() {
    let messages = read(response([&record(99, "before"), &batch(1_000), &record(1_100, "after")]));
    assert_eq!(messages.len(), 1_002);
    for (offset, message) in (99..).zip(&messages) {
        let message = message.as_ref().unwrap();
        assert_eq!((message.queue_offset(), message.queue().id(), message.topic()), (offset, 3, "orders"));
    }
    for (index, message) in messages[1..=1_000].iter().flatten().enumerate() {
        assert_eq!((message.body(), message.message_id()), (&entry(index).body, &*format!("K{index}")));
        assert_eq!(usize::try_from(message.flag()), Ok(index));
        assert_eq!((message.record_offset(), message.check_point()), (100, Some("0 1 2")));
    }
}

#[test]
fn a_corrupt_message_of_a_batch_hides_no_other_unless_its_length_is_corrupt() {
    let length = Vec::from(&entry(0)).len();
    for (at, kind, expected) in [
        (length + 16, CorruptMessageKind::Field, vec![100, 102, 103]),
        (length, CorruptMessageKind::Length, vec![100, 103]),
    ] {
        let mut changed = batch(3);
        let mut body = changed.body.to_vec();
        body[at] = 0x70;
        changed.body = body.into();
        let messages = read(response([&changed, &record(103, "after")]));
        let offsets: Vec<_> = messages.iter().flatten().map(|message| message.queue_offset()).collect();
        assert_eq!(offsets, expected);
        let [error] = &messages.iter().filter_map(|message| message.as_ref().err()).collect::<Vec<_>>()[..]
        else {
            panic!("one error")
        };
        assert_eq!((error.kind(), error.queue_offset(), error.log_offset()), (kind, Some(101), Some(4_096)));
    }
}

#[test]
fn an_empty_batch_is_corrupt() {
    let messages = read(response([&batch(0), &record(101, "after")]));
    assert_eq!(messages[0].as_ref().unwrap_err().kind(), CorruptMessageKind::Field);
    assert_eq!(messages[1].as_ref().unwrap().queue_offset(), 101);
}

#[test]
fn the_messages_of_a_compressed_batch_stay_compressed_until_they_are_unpacked() {
    let entries = [1, 2, 3].map(|byte| BatchEntry { body: vec![byte; 100_000].into(), ..entry(0) });
    let body = compress(&entries.iter().flat_map(Vec::from).collect::<Vec<u8>>(), ZLIB);
    let stored = response([&StoredRecord { sys_flag: BATCH | ZLIB, ..record(100, body) }]);
    let mut packed = Vec::new();
    let memory = measure(|| packed.extend(decode_packed(stored, &"b".into(), DecodeLimits::default())));
    assert!(memory.bytes_current < 10_000, "{} bytes", memory.bytes_current);
    let bodies = packed.into_iter().map(|message| message.unwrap().unpack().unwrap().body().clone());
    assert!(bodies.eq(entries.map(|entry| entry.body)));
}

#[test]
fn a_property_that_is_not_utf8_is_read_as_java_reads_it() {
    let properties = "city\u{1}K?ln".to_owned();
    let latin1 = |mut bytes: Vec<u8>| {
        *bytes.iter_mut().nth_back(2).unwrap() = 0xF6;
        bytes
    };
    let single = latin1(Vec::from(&StoredRecord { properties: properties.clone(), ..record(0, "") }));
    let entry = latin1(Vec::from(&BatchEntry { properties, ..entry(0) }));
    for body in [single.into(), response([&StoredRecord { body: entry.into(), ..batch(0) }])] {
        assert_eq!(read(body).remove(0).unwrap().property("city"), Some("K\u{FFFD}ln"));
    }
}

#[test]
fn a_small_record_does_not_become_more_messages_than_a_batch_can_have() {
    let errors = |entries| {
        let body = compress(&4_u32.to_be_bytes().repeat(entries), ZLIB);
        let stored = response([&StoredRecord { sys_flag: BATCH | ZLIB, ..record(100, body) }]);
        decode_packed(stored, &"b".into(), DecodeLimits::default()).filter(Result::is_err).count()
    };
    assert_eq!((errors(32_767), errors(32_768)), (32_767, 1));
}
