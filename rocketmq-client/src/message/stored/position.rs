//! Where a record is stored.

use bytes::Buf;

/// The position of a record at its broker. It can be read even if the rest of the record is corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordPosition {
    pub(crate) queue_id: i32,
    pub(crate) queue_offset: i64,
    pub(crate) log_offset: i64,
}

impl RecordPosition {
    /// Reads the position from the bytes of a record. `None` if they are too few, or do not begin as a record.
    pub(crate) fn read(mut record: &[u8]) -> Option<Self> {
        let (_length, magic) = (record.try_get_u32().ok()?, record.try_get_u32().ok()?);
        let (_checksum, queue_id) = (record.try_get_u32().ok()?, record.try_get_i32().ok()?);
        let _flag = record.try_get_i32().ok()?;
        let (queue_offset, log_offset) = (record.try_get_i64().ok()?, record.try_get_i64().ok()?);
        matches!(magic, MAGIC_V1 | MAGIC_V2).then_some(Self { queue_id, queue_offset, log_offset })
    }
}

/// The format for topics of up to 127 bytes (`MessageVersion`).
pub(super) const MAGIC_V1: u32 = 0xDAA3_20A7;
/// The format for longer topics.
pub(super) const MAGIC_V2: u32 = 0xDAA3_20AB;
