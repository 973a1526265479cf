//! Messages and their deliveries, as brokers return them.

use bytes::{BufMut, Bytes};
use rocketmq_transport::{Fields, Header};

/// Messages of queue 3 of `orders` that are delivered to a consumer group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Popped {
    /// The queue offset of the first message.
    pub(crate) first: i64,
    pub(crate) records: i64,
    /// The number of messages in each record. If there are several, they are a batch.
    pub(crate) batch: i64,
    /// The length of the body of each message.
    pub(crate) body_len: usize,
}

impl Popped {
    /// Single messages with small bodies.
    pub(crate) const fn singles(first: i64, records: i64) -> Self {
        Self { first, records, batch: 1, body_len: 10 }
    }

    /// One record with several messages that have small bodies.
    pub(crate) const fn batch(first: i64, batch: i64) -> Self {
        Self { first, records: 1, batch, body_len: 10 }
    }

    /// The records, one after another.
    pub(crate) fn body(self) -> Bytes {
        let body = vec![b'x'; self.body_len];
        let records = self.offsets().flat_map(|offset| match self.batch {
            1 => record(offset, 0, &body, ""),
            _ => record(offset, BATCH, &entry(&body).repeat(self.batch.cast_unsigned() as usize), ""),
        });
        records.collect()
    }

    fn offsets(self) -> impl Iterator<Item = i64> {
        (0..self.records).map(move |record| self.first + record * self.batch)
    }
}

impl Header for Popped {
    fn write(&self, fields: &mut Fields<'_>) {
        let offsets: Vec<_> = self.offsets().map(|offset| offset.to_string()).collect();
        ChangedTime(1_700_000_000_000).write(fields);
        fields.int("restNum", 0);
        fields.str("startOffsetInfo", &format!("0 3 {}", self.first));
        fields.str("msgOffsetInfo", &format!("0 3 {}", offsets.join(",")));
    }
}

/// The response to a pull of a queue of `orders`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pulled {
    pub(crate) queue: i32,
    pub(crate) messages: Popped,
    /// The offset for the next pull.
    pub(crate) next: i64,
    /// The queue's first offset and its end offset.
    pub(crate) range: (i64, i64),
    /// The id of the broker to read from next.
    pub(crate) suggested: i64,
}

impl Pulled {
    /// The records, one after another.
    pub(crate) fn body(self) -> Bytes {
        let mut body = Vec::from(self.messages.body());
        let mut rest = &mut body[..];
        while !rest.is_empty() {
            rest[12..16].copy_from_slice(&self.queue.to_be_bytes());
            let length = u32::from_be_bytes(rest[..4].try_into().expect("four bytes"));
            rest = &mut rest[length as usize..];
        }
        body.into()
    }
}

impl Header for Pulled {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.int("suggestWhichBrokerId", self.suggested);
        fields.int("nextBeginOffset", self.next);
        fields.int("minOffset", self.range.0);
        fields.int("maxOffset", self.range.1);
    }
}

/// The response header for an invisible time change, with the new POP time.
pub(crate) struct ChangedTime(pub(crate) i64);

impl Header for ChangedTime {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.int("popTime", self.0);
        fields.int("invisibleTime", 60_000);
        fields.int("reviveQid", 1);
    }
}

/// Encodes a message in queue 3 of `orders`, stored at log offset 4096 of 10.0.0.1:10911 with the timestamp
/// 1,700,000,000,005 ms.
pub(crate) fn record(queue_offset: i64, sys_flag: i32, body: &[u8], properties: &str) -> Vec<u8> {
    let place = Place { topic: "orders", queue: 3, queue_offset, log_offset: 4_096, retries: 0 };
    record_at(place, sys_flag, body, properties)
}

/// Where a record is stored, and how often its message was sent back before.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place<'a> {
    pub(crate) topic: &'a str,
    pub(crate) queue: i32,
    pub(crate) queue_offset: i64,
    pub(crate) log_offset: i64,
    pub(crate) retries: i32,
}

/// As [`record`], at any place.
pub(crate) fn record_at(place: Place<'_>, sys_flag: i32, body: &[u8], properties: &str) -> Vec<u8> {
    let mut record = vec![0; 4];
    record.put_u32(0xDAA3_20A7);
    [0, place.queue, 0].into_iter().for_each(|crc_queue_flag| record.put_i32(crc_queue_flag));
    [place.queue_offset, place.log_offset].into_iter().for_each(|offset| record.put_i64(offset));
    record.put_i32(sys_flag);
    record.put_i64(1_700_000_000_000);
    record.put_slice(&[10, 0, 0, 9, 0, 0, 0xC3, 0x50]);
    record.put_i64(1_700_000_000_005);
    record.put_slice(&[10, 0, 0, 1, 0, 0, 0x2A, 0x9F]);
    record.put_i32(place.retries);
    record.put_i64(0);
    record.put_i32(i32::try_from(body.len()).expect("a short body"));
    record.put_slice(body);
    record.put_u8(u8::try_from(place.topic.len()).expect("a short name"));
    record.put_slice(place.topic.as_bytes());
    record.put_i16(i16::try_from(properties.len()).expect("short properties"));
    record.put_slice(properties.as_bytes());
    let length = u32::try_from(record.len()).expect("a short record");
    record[..4].copy_from_slice(&length.to_be_bytes());
    record
}

/// A message in the body of a batch.
fn entry(body: &[u8]) -> Vec<u8> {
    let mut entry = Vec::new();
    entry.put_u32(u32::try_from(22 + body.len()).expect("a short body"));
    entry.put_slice(&[0; 12]);
    entry.put_u32(u32::try_from(body.len()).expect("a short body"));
    entry.put_slice(body);
    entry.put_i16(0);
    entry
}

/// The bits of `sysFlag` for a batch.
const BATCH: i32 = 0x40 | 0x80;
