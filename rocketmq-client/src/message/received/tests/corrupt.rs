//! Corrupt records.

use std::{error::Error, sync::Arc};

use allocation_counter::measure;
use bytes::Bytes;
use proptest::{
    prelude::*,
    sample::{Index, select},
};

use super::{
    compressed::{LZ4, ZLIB, ZSTD, compress, compressed},
    java, read, record,
};
use crate::message::{
    received::{CorruptMessageKind, DecodeLimits, decode},
    stored::{BatchEntry, StoredRecord},
};

#[test]
fn an_error_says_which_message_and_why() {
    let good = Vec::from(&record(77, "two apples"));
    for (at, kind, text, source) in [
        (
            88,
            CorruptMessageKind::Checksum,
            "a message of broker-a at offset 77 of queue 3 (log offset 4096) cannot be read",
            "the body's checksum is 0x70305C6D, not 0x0F92798F",
        ),
        (4, CorruptMessageKind::Field, "a message of broker-a cannot be read", "unknown magic 0x00A320A7"),
        (0, CorruptMessageKind::Length, "a message of broker-a cannot be read", "an entry of"),
    ] {
        let mut bad = good.clone();
        bad[at] = 0;
        if at == 0 {
            bad[1] = 1;
        }
        let messages = read([&good[..], &bad, &good].concat().into());
        let error = messages[1].as_ref().unwrap_err();
        assert_eq!((error.kind(), &*error.to_string()), (kind, text));
        let cause = error.source().unwrap().to_string();
        assert!(cause.starts_with(source), "{cause}");
        assert_eq!(error.queue_offset(), (at == 88).then_some(77));
        assert_eq!(messages.len(), if kind == CorruptMessageKind::Length { 2 } else { 3 });
    }
}

#[test]
fn a_length_that_includes_the_next_record_does_not_hide_it_in_silence() {
    let with_rest = |rest: Vec<u8>| {
        let mut bytes = [Vec::from(&record(77, "two apples")), rest].concat();
        bytes.splice(..4, u32::try_from(bytes.len()).unwrap().to_be_bytes());
        read(bytes.into()).remove(0)
    };
    let error = with_rest(Vec::from(&record(78, "a pear"))).unwrap_err();
    // After this error, a pull continues with the next offset.
    assert_eq!((error.kind(), error.queue_offset()), (CorruptMessageKind::Length, None));
    assert_eq!(with_rest(vec![0; 100]).unwrap().body(), "two apples");
}

#[test]
fn the_text_of_an_error_is_bounded() {
    let broker: Arc<str> = "b\n".repeat(1_000).into();
    let error = decode("?".into(), &broker, DecodeLimits::default()).next().unwrap().unwrap_err();
    assert!(error.to_string().len() < 200 && !error.to_string().contains('\n'), "{error}");
}

/// A message and a batch.
fn valid(sys_flag: i32) -> [Vec<u8>; 2] {
    let entries = [0, 1].map(|flag| BatchEntry {
        flag,
        body: "two apples".repeat(50).into(),
        properties: String::new(),
    });
    let batch: Vec<u8> = entries.iter().flat_map(Vec::from).collect();
    let batch = if sys_flag & 1 == 0 { batch } else { compress(&batch, sys_flag) };
    let batch = StoredRecord { sys_flag: sys_flag | 0xC0, ..record(1, batch) };
    let single = if sys_flag & 1 == 0 { record(0, "body") } else { compressed(b"body", sys_flag) };
    [Vec::from(&single), Vec::from(&batch)]
}

/// A change to the bytes of a response.
#[derive(Clone, Debug)]
enum Change {
    Byte(Index, u8),
    /// Overwrites four bytes, which may be a length field.
    Number(Index, i32),
    Remove(Index, Index),
    Repeat(Index, Index),
    Cut(Index),
}

fn change() -> impl Strategy<Value = Change> {
    let length =
        prop_oneof![select(vec![i32::MIN, -1, 0, 1, 4, 0x7FFF, 0x00FF_FFFF, i32::MAX]), -70_000..70_000];
    prop_oneof![
        8 => any::<(Index, u8)>().prop_map(|(at, byte)| Change::Byte(at, byte)),
        4 => (any::<Index>(), length).prop_map(|(at, number)| Change::Number(at, number)),
        2 => any::<(Index, Index)>().prop_map(|(from, to)| Change::Remove(from, to)),
        2 => any::<(Index, Index)>().prop_map(|(from, to)| Change::Repeat(from, to)),
        1 => any::<Index>().prop_map(Change::Cut),
    ]
}

impl Change {
    fn apply(&self, bytes: &mut Vec<u8>) {
        let end = bytes.len();
        let range = |from: &Index, to: &Index| {
            let from = from.index(bytes.len() + 1);
            let to = to.index(bytes.len() + 1);
            from.min(to)..from.max(to)
        };
        match self {
            Self::Byte(at, byte) => {
                bytes.iter_mut().skip(at.index(end + 1)).take(1).for_each(|old| *old = *byte)
            }
            Self::Number(at, number) => {
                let at = at.index(end + 1);
                bytes.splice(at..end.min(at + 4), number.to_be_bytes());
            }
            Self::Remove(from, to) => drop(bytes.drain(range(from, to))),
            Self::Repeat(from, to) => bytes.extend_from_within(range(from, to)),
            Self::Cut(at) => bytes.truncate(at.index(end + 1)),
        }
    }
}

/// Mutated records written by Java and by this crate. Most of them keep a correct length and lose their
/// checksum, so that the changes reach the fields and the decoders of bodies.
fn changed_record() -> impl Strategy<Value = Vec<u8>> {
    let seeds: Vec<_> = [0, ZLIB, LZ4, ZSTD].into_iter().flat_map(valid).chain(java::all()).collect();
    let changes = prop::collection::vec(change(), 0..5);
    (select(seeds), changes, prop::bool::weighted(0.8)).prop_map(|(mut record, changes, is_repaired)| {
        changes.iter().for_each(|change| change.apply(&mut record));
        if is_repaired && record.len() >= 12 {
            let length = u32::try_from(record.len()).unwrap();
            record[..4].copy_from_slice(&length.to_be_bytes());
            record[8..12].fill(0);
        }
        record
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]
    #[test]
    fn changed_records_make_the_reader_neither_panic_nor_loop_nor_take_much_memory(
        records in prop::collection::vec(changed_record(), 1..4),
    ) {
        let body = Bytes::from(records.concat());
        let limits = DecodeLimits { max_body_bytes: 1 << 20, ..DecodeLimits::default() };
        // No message takes less than 22 bytes of a batch.
        let most = records.len() * limits.max_body_bytes / 22;
        let mut count = 0;
        let memory = measure(|| count = decode(body, &Arc::from("b"), limits).take(most + 1).count());
        prop_assert!(count <= most, "{count} messages");
        prop_assert!(memory.bytes_max < 24 << 20, "{} bytes", memory.bytes_max);
    }
}
