//! A message as brokers store it and return it (`MessageDecoder`, `MessageExtEncoder`).

mod batch;
mod error;
mod fields;
mod slices;

use std::{fmt, net::SocketAddr};

use bytes::{Buf, BufMut, Bytes, TryGetError};

use self::fields::{MAGIC_V1, MAGIC_V2, counted, encoded_properties, host, put_host, text, value};
pub(crate) use self::{
    batch::BatchEntry,
    error::RecordError,
    fields::{RecordPosition, lossy_text},
    slices::{RecordSlices, first_record},
};
use super::{id::OffsetMessageId, properties};

/// One record in the body of the response to a query or a pull.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct StoredRecord<Body = Bytes, Text = String> {
    pub(crate) queue_id: u32,
    /// The application's own flag.
    pub(crate) flag: i32,
    pub(crate) queue_offset: i64,
    /// The position in the broker's commit log.
    pub(crate) log_offset: i64,
    /// Properties of the body and the hosts. The bits for the hosts are set when the record is written.
    pub(crate) sys_flag: i32,
    /// Milliseconds since the Unix epoch, by the producer's clock.
    pub(crate) born_timestamp: i64,
    pub(crate) born_host: SocketAddr,
    /// Milliseconds since the Unix epoch, by the broker's clock.
    pub(crate) store_timestamp: i64,
    pub(crate) store_host: SocketAddr,
    pub(crate) reconsume_times: i32,
    pub(crate) prepared_offset: i64,
    /// Compressed if `sys_flag` says so.
    pub(crate) body: Body,
    pub(crate) topic: Text,
    /// Encoded properties. Empty for none.
    pub(crate) properties: Text,
}

/// A record that borrows from its input. Its strings are not validated as UTF-8.
pub(crate) type BorrowedRecord<'a> = StoredRecord<&'a [u8], &'a [u8]>;

/// The records of a body, in order.
///
/// A corrupt record is an error and does not affect the others, unless its length is corrupt: then it is the
/// last one.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredRecords(RecordSlices);

impl Iterator for StoredRecords {
    type Item = Result<StoredRecord, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.0.next()?.and_then(|record| StoredRecord::decode(&record)))
    }
}

impl StoredRecord {
    /// Reads the records of `body`.
    pub(crate) const fn decode_all(body: Bytes) -> StoredRecords {
        StoredRecords(RecordSlices::new(body))
    }

    /// The value of property `name`.
    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        properties::get(&self.properties, name)
    }

    /// The id that the broker gave the message.
    pub(crate) fn offset_message_id(&self) -> String {
        OffsetMessageId::new(self.store_host, self.log_offset).to_string()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, RecordError> {
        let record = BorrowedRecord::parse(bytes)?;
        Ok(Self {
            queue_id: record.queue_id,
            flag: record.flag,
            queue_offset: record.queue_offset,
            log_offset: record.log_offset,
            sys_flag: record.sys_flag,
            born_timestamp: record.born_timestamp,
            born_host: record.born_host,
            store_timestamp: record.store_timestamp,
            store_host: record.store_host,
            reconsume_times: record.reconsume_times,
            prepared_offset: record.prepared_offset,
            body: bytes.slice_ref(record.body),
            topic: text(record.topic, "the topic")?,
            properties: lossy_text(record.properties).into_owned(),
        })
    }
}

impl<Body: AsRef<[u8]>, Text> StoredRecord<Body, Text> {
    /// Verifies the body against the checksum in the raw `record`, if there is one.
    pub(crate) fn check(&self, record: &[u8]) -> Result<(), RecordError> {
        let stored = record.get(CHECKSUM_AT..).unwrap_or_default().try_get_u32()?;
        match checksum(self.body.as_ref()) {
            actual if stored != 0 && stored != actual => Err(RecordError::Checksum { stored, actual }),
            _ => Ok(()),
        }
    }
}

impl<'a> BorrowedRecord<'a> {
    /// Inlined, so that a caller pays only for the fields that it uses.
    #[inline(always)]
    pub(crate) fn parse(mut record: &'a [u8]) -> Result<Self, RecordError> {
        record.try_get_i32()?;
        let topic_length = match record.try_get_u32()? {
            MAGIC_V1 => TopicLength::Byte,
            MAGIC_V2 => TopicLength::Short,
            magic => return Err(RecordError::Magic(magic)),
        };
        // The checksum.
        record.try_get_i32()?;
        let queue_id = record.try_get_i32()?;
        let flag = record.try_get_i32()?;
        let queue_offset = record.try_get_i64()?;
        let log_offset = record.try_get_i64()?;
        let sys_flag = record.try_get_i32()?;
        let fields = Self {
            queue_id: value("queueId", queue_id.into())?,
            flag,
            queue_offset,
            log_offset,
            sys_flag,
            born_timestamp: record.try_get_i64()?,
            born_host: host(&mut record, sys_flag & BORN_HOST_V6)?,
            store_timestamp: record.try_get_i64()?,
            store_host: host(&mut record, sys_flag & STORE_HOST_V6)?,
            reconsume_times: record.try_get_i32()?,
            prepared_offset: record.try_get_i64()?,
            body: {
                let length = record.try_get_i32()?.into();
                counted(&mut record, "the body's length", length)?
            },
            topic: {
                let length = topic_length.read(&mut record)?;
                counted(&mut record, "the topic's length", length)?
            },
            properties: encoded_properties(&mut record)?,
        };
        if !record.is_empty() && RecordPosition::read(record).is_some() {
            return Err(RecordError::Overlap);
        }
        Ok(fields)
    }
}

/// The bytes of a record.
///
/// # Panics
///
/// The topic, the properties or the body is too long for its length field.
impl From<&StoredRecord> for Vec<u8> {
    fn from(record: &StoredRecord) -> Self {
        let mut out = Self::new();
        let born_v6 = record.born_host.is_ipv6();
        let store_v6 = record.store_host.is_ipv6();
        let sys_flag = (record.sys_flag & !(BORN_HOST_V6 | STORE_HOST_V6))
            | if born_v6 { BORN_HOST_V6 } else { 0 }
            | if store_v6 { STORE_HOST_V6 } else { 0 };
        // Replaced by the length of the record at the end.
        out.put_u32(0);
        let long_topic = i8::try_from(record.topic.len()).is_err();
        out.put_u32(if long_topic { MAGIC_V2 } else { MAGIC_V1 });
        out.put_u32(checksum(&record.body));
        out.put_u32(record.queue_id);
        out.put_i32(record.flag);
        out.put_i64(record.queue_offset);
        out.put_i64(record.log_offset);
        out.put_i32(sys_flag);
        out.put_i64(record.born_timestamp);
        put_host(&mut out, record.born_host);
        out.put_i64(record.store_timestamp);
        put_host(&mut out, record.store_host);
        out.put_i32(record.reconsume_times);
        out.put_i64(record.prepared_offset);
        out.put_i32(i32::try_from(record.body.len()).expect("a body fits a frame"));
        out.put_slice(&record.body);
        let topic = i16::try_from(record.topic.len()).expect("a topic is at most 32,767 bytes long");
        match i8::try_from(topic) {
            Ok(topic) => out.put_i8(topic),
            Err(_) => out.put_i16(topic),
        }
        out.put_slice(record.topic.as_bytes());
        let properties = i16::try_from(record.properties.len());
        out.put_i16(properties.expect("properties are at most 32,767 bytes long"));
        out.put_slice(record.properties.as_bytes());
        let length = u32::try_from(out.len()).expect("a record fits a frame");
        out[..4].copy_from_slice(&length.to_be_bytes());
        out
    }
}

impl fmt::Debug for StoredRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredRecord")
            .field("topic", &self.topic)
            .field("queue_id", &self.queue_id)
            .field("queue_offset", &self.queue_offset)
            .field("log_offset", &self.log_offset)
            .field("bytes", &self.body.len())
            .finish_non_exhaustive()
    }
}

/// How the length of a topic is written.
#[derive(Clone, Copy)]
enum TopicLength {
    Byte,
    /// For topics of more than 127 bytes.
    Short,
}

impl TopicLength {
    fn read(self, record: &mut &[u8]) -> Result<i64, TryGetError> {
        match self {
            Self::Byte => record.try_get_i8().map(i64::from),
            Self::Short => record.try_get_i16().map(i64::from),
        }
    }
}

/// CRC-32 (IEEE) without its top bit (`UtilAll.crc32`).
fn checksum(body: &[u8]) -> u32 {
    crc32fast::hash(body) & 0x7FFF_FFFF
}

/// The checksum's byte offset in a record.
const CHECKSUM_AT: usize = 8;
/// The bits of `sysFlag` for IPv6 hosts (`MessageSysFlag`).
const BORN_HOST_V6: i32 = 0x10;
const STORE_HOST_V6: i32 = 0x20;

#[cfg(test)]
mod tests;
