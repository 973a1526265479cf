//! Records that the classes of Apache RocketMQ have written, see `tests/fixtures/golden`.

use std::collections::HashMap;

use super::read;
use crate::message::received::ReceivedMessage;

/// The records of versions 4.9.7 and 5.5.0.
const FILES: [&str; 2] = [
    include_str!("../../../../tests/golden/records-4.9.7.tsv"),
    include_str!("../../../../tests/golden/records-5.5.0.tsv"),
];

/// The records in a file, with their names.
fn records(file: &str) -> impl Iterator<Item = (&str, Vec<u8>)> {
    file.lines().map(|line| {
        let (name, digits) = line.split_once('\t').unwrap();
        let pairs = digits.as_bytes().chunks(2).map(|pair| str::from_utf8(pair).unwrap());
        (name, pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect())
    })
}

/// All records.
pub(super) fn all() -> Vec<Vec<u8>> {
    FILES.into_iter().flat_map(records).map(|(_, record)| record).collect()
}

fn messages(file: &str) -> HashMap<&str, Vec<ReceivedMessage>> {
    let read = |record: Vec<u8>| read(record.into()).into_iter().map(Result::unwrap).collect();
    records(file).map(|(name, record)| (name, read(record))).collect()
}

#[test]
fn records_of_java_are_read() {
    for file in FILES {
        let messages = messages(file);
        assert_eq!(messages.len(), 6);
        let text = "two apples 世界 🚀\n".repeat(50);
        for (name, messages) in &messages {
            let is_batch = *name == "batch";
            assert_eq!(messages.len(), if is_batch { 3 } else { 1 }, "{name}");
            for (index, message) in messages.iter().enumerate() {
                let body = if is_batch { format!("body {index}") } else { text.clone() };
                assert!(message.body() == body.as_bytes(), "{name}");
                let offset = 77 + i64::try_from(index).unwrap();
                assert_eq!((message.queue_offset(), message.queue().id()), (offset, 3), "{name}");
                assert_eq!((message.tag(), message.attempt()), (Some("标签"), 1), "{name}");
                assert_eq!(message.message_id(), format!("K{index}"), "{name}");
            }
        }
        assert_eq!(messages["ipv6"][0].born_host().to_string(), "[2001:db8::9]:50000");
    }
}
