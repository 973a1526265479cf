//! The messages of a batch that a broker has stored as one record (`MessageDecoder.decodeMessage`).

use bytes::{Buf, Bytes};

use super::{
    error::RecordError,
    fields::{counted, encoded_properties, lossy_text},
};

/// One message in a batch record's body. Fields that all messages share are stored in the record instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BatchEntry {
    /// The application's own flag.
    pub(crate) flag: i32,
    pub(crate) body: Bytes,
    /// Encoded properties. Empty for none.
    pub(crate) properties: String,
}

impl BatchEntry {
    /// The body's byte offset in an entry.
    pub(crate) const BODY_AT: usize = 20;
    /// Brokers count the entries of a record in 16 bits (`INNER_NUM`). A small compressed body could have
    /// millions.
    pub(crate) const MAX_COUNT: usize = i16::MAX as usize;

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, RecordError> {
        let mut entry = &bytes[..];
        // The length, and a magic and a checksum that are always 0.
        entry.try_get_i32()?;
        entry.try_get_i64()?;
        let flag = entry.try_get_i32()?;
        let length = entry.try_get_i32()?.into();
        let body = bytes.slice_ref(counted(&mut entry, "the body's length", length)?);
        let properties = lossy_text(encoded_properties(&mut entry)?).into_owned();
        Ok(Self { flag, body, properties })
    }
}

/// The bytes of an entry.
///
/// # Panics
///
/// The properties or the body is too long for its length field.
#[cfg(test)]
impl From<&BatchEntry> for Vec<u8> {
    fn from(entry: &BatchEntry) -> Self {
        let length =
            u32::try_from(22 + entry.body.len() + entry.properties.len()).expect("an entry fits a frame");
        let body = u32::try_from(entry.body.len()).expect("a body fits a frame");
        let properties = i16::try_from(entry.properties.len()).expect("at most 32,767 bytes");
        [
            &length.to_be_bytes()[..],
            &[0; 8],
            &entry.flag.to_be_bytes(),
            &body.to_be_bytes(),
            &entry.body,
            &properties.to_be_bytes(),
            entry.properties.as_bytes(),
        ]
        .concat()
    }
}
