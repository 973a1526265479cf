//! Reading single fields of a record, and its position.

use std::{
    borrow::Cow,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    str::{self, Utf8Error},
};

use bytes::{Buf, BufMut};

use super::error::RecordError;

/// Reads an address, of IPv6 if `v6_bit` is set.
#[inline(always)]
pub(super) fn host(record: &mut &[u8], v6_bit: i32) -> Result<SocketAddr, RecordError> {
    let address: IpAddr = match v6_bit {
        0 => Ipv4Addr::from_bits(record.try_get_u32()?).into(),
        _ => Ipv6Addr::from_bits(record.try_get_u128()?).into(),
    };
    let port = value("a host's port", record.try_get_i32()?.into())?;
    Ok(SocketAddr::new(address, port))
}

pub(super) fn put_host(out: &mut Vec<u8>, host: SocketAddr) {
    match host.ip() {
        IpAddr::V4(address) => out.put_slice(&address.octets()),
        IpAddr::V6(address) => out.put_slice(&address.octets()),
    }
    out.put_u32(host.port().into());
}

/// Reads the next `length` bytes.
#[inline]
pub(super) fn counted<'a>(
    record: &mut &'a [u8],
    name: &'static str,
    length: i64,
) -> Result<&'a [u8], RecordError> {
    record.split_off(..value::<usize>(name, length)?).ok_or(RecordError::CutShort)
}

pub(super) fn value<T: TryFrom<i64>>(name: &'static str, value: i64) -> Result<T, RecordError> {
    T::try_from(value).map_err(|_| RecordError::Value { name, value })
}

/// Copies a text, so that it does not share the memory of the record.
pub(super) fn text(bytes: &[u8], name: &'static str) -> Result<String, RecordError> {
    str::from_utf8(bytes).map(str::to_owned).map_err(|_: Utf8Error| RecordError::NotUtf8(name))
}

/// Reads the bytes of encoded properties.
#[inline]
pub(super) fn encoded_properties<'a>(record: &mut &'a [u8]) -> Result<&'a [u8], RecordError> {
    let length = record.try_get_i16()?.into();
    counted(record, "the properties' length", length)
}

/// The text of properties. Brokers store those of a batch as their producer has encoded them, so they may not
/// be UTF-8.
pub(crate) fn lossy_text(bytes: &[u8]) -> Cow<'_, str> {
    // The strict check is several times faster.
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

/// The position of a record at its broker. It can be read even if the rest of the record is corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordPosition {
    pub(crate) queue_id: i32,
    pub(crate) queue_offset: i64,
    pub(crate) log_offset: i64,
}

impl RecordPosition {
    /// Reads the position from the bytes of a record. `None` if they are too few, or do not begin as a
    /// record.
    pub(crate) fn read(mut record: &[u8]) -> Option<Self> {
        let _length = record.try_get_u32().ok()?;
        let magic = record.try_get_u32().ok()?;
        let _checksum = record.try_get_u32().ok()?;
        let queue_id = record.try_get_i32().ok()?;
        let _flag = record.try_get_i32().ok()?;
        let queue_offset = record.try_get_i64().ok()?;
        let log_offset = record.try_get_i64().ok()?;
        matches!(magic, MAGIC_V1 | MAGIC_V2).then_some(Self { queue_id, queue_offset, log_offset })
    }
}

/// The format for topics of up to 127 bytes (`MessageVersion`).
pub(super) const MAGIC_V1: u32 = 0xDAA3_20A7;
/// The format for longer topics.
pub(super) const MAGIC_V2: u32 = 0xDAA3_20AB;
