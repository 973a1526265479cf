//! Encodes binary headers.

use std::ops::Range;

use crate::codec::{
    command::FieldSink, error::EncodeError, language::language_number, parts::CommandParts,
    slice_writer::SliceWriter,
};

/// Encodes the header of a command whose code fits into 16 bits.
pub(in crate::codec) fn encode_header(
    parts: &CommandParts<'_>,
    out: &mut SliceWriter<'_>,
) -> Result<(), EncodeError> {
    let remark = parts.remark.unwrap_or_default();
    out.put((parts.code.0 as i16).to_be_bytes());
    out.put([language_number(parts.header.language())]);
    out.put(parts.version.to_be_bytes());
    out.put(parts.opaque.0.to_be_bytes());
    out.put(parts.flag.to_be_bytes());
    out.put(length(remark.len()));
    out.put_text(remark);
    let fields_len = out.reserve();
    let left = out.remaining();
    let mut writer = BinaryFieldWriter { out, error: None };
    parts.write_fields(&mut writer);
    if let Some(error) = writer.error {
        return Err(error);
    }
    if let Some(fields_len) = fields_len {
        *fields_len = length(left - out.remaining());
    }
    Ok(())
}

/// Writes fields back to back.
struct BinaryFieldWriter<'w, 'a> {
    out: &'w mut SliceWriter<'a>,
    error: Option<EncodeError>,
}

impl BinaryFieldWriter<'_, '_> {
    #[inline]
    fn name(&mut self, name: &str) {
        let size = name.len();
        // Brokers read an empty name as null.
        if !(1..=MAX_NAME_LEN).contains(&size) {
            self.error = Some(EncodeError::NameLength { size });
        }
        self.out.put((size as u16).to_be_bytes());
        self.out.put_text(name);
    }
}

impl FieldSink for BinaryFieldWriter<'_, '_> {
    fn text(&mut self, name: &str, value: &str) {
        self.name(name);
        self.out.put(length(value.len()));
        self.out.put_text(value);
    }

    fn int(&mut self, name: &str, value: i64) {
        self.name(name);
        let Some(len) = self.out.reserve() else { return };
        let left = self.out.remaining();
        self.out.put_decimal(value);
        *len = length(left - self.out.remaining());
    }
}

/// Encodes a length in four bytes. If the length overflows, the header also exceeds its 24-bit limit and is
/// rejected after encoding.
fn length(len: usize) -> [u8; 4] {
    (len as u32).to_be_bytes()
}

/// The longest name whose length fits into its 16 bits.
const MAX_NAME_LEN: usize = i16::MAX as usize;
/// The position of the opaque in a header.
pub(in crate::codec) const OPAQUE_RANGE: Range<usize> = 5..9;
