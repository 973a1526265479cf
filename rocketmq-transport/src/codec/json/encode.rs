//! Encodes JSON headers.

use std::ops::Range;

use super::escape::{single_letter, write_escaped};
use crate::codec::{
    command::{FieldSink, Language},
    digits::decimal_len,
    parts::CommandParts,
    slice_writer::SliceWriter,
};

/// Encodes the header as one object without whitespace. Its members are sorted by name, as in Java.
pub(in crate::codec) fn encode_header(parts: &CommandParts<'_>, out: &mut SliceWriter<'_>) {
    out.put(*b"{\"code\":");
    out.put_decimal(parts.code.0.into());
    let mut writer = JsonFieldWriter { out, has_fields: false };
    parts.write_fields(&mut writer);
    if writer.has_fields {
        out.put(*b"\"}");
    }
    out.put(*b",\"flag\":");
    out.put_decimal(parts.flag.into());
    match parts.header.language() {
        Language::Rust => out.put(*b",\"language\":\"RUST\",\"opaque\":"),
        Language::Other => out.put(*b",\"language\":\"OTHER\",\"opaque\":"),
    }
    out.put_decimal(parts.opaque.0.into());
    if let Some(remark) = parts.remark {
        out.put(*b",\"remark\":\"");
        write_escaped(out, remark);
        out.put(*b"\"");
    }
    out.put(*b",\"version\":");
    out.put_decimal(parts.version.into());
    out.put(*b"}");
}

/// The position of the opaque in `head`, the head of `parts`, which has no remark.
pub(in crate::codec) fn opaque_range(head: &[u8], parts: &CommandParts<'_>) -> Range<usize> {
    debug_assert!(parts.remark.is_none(), "requests have none");
    let version_len = br#","version":}"#.len() + decimal_len(parts.version.into());
    let end = head.len() - version_len;
    end - decimal_len(parts.opaque.0.into())..end
}

/// Writes `extFields` up to the last value, without its closing quote. Writes nothing if there are no fields.
struct JsonFieldWriter<'w, 'a> {
    out: &'w mut SliceWriter<'a>,
    has_fields: bool,
}

impl JsonFieldWriter<'_, '_> {
    /// If `name` is a single letter and not the first name, writes everything before its value and returns
    /// true.
    #[inline(always)]
    fn put_letter_name(&mut self, name: &str) -> bool {
        match single_letter(name.as_bytes()) {
            Some(letter) if self.has_fields => {
                self.out.put_first([b'"', b',', b'"', letter, b'"', b':', b'"', 0], 7);
                true
            }
            _ => false,
        }
    }

    fn name(&mut self, name: &str) {
        if self.has_fields {
            self.out.put(*b"\",\"");
        } else {
            self.out.put(*b",\"extFields\":{\"");
            self.has_fields = true;
        }
        write_escaped(self.out, name);
        self.out.put(*b"\":\"");
    }

    #[inline(never)]
    fn text_slow(&mut self, name: &str, value: &str) {
        self.name(name);
        write_escaped(self.out, value);
    }

    #[inline(never)]
    fn int_slow(&mut self, name: &str, value: i64) {
        self.name(name);
        self.out.put_decimal(value);
    }
}

/// Each method ends with a tail call, so that no registers have to be saved.
impl FieldSink for JsonFieldWriter<'_, '_> {
    fn text(&mut self, name: &str, value: &str) {
        if self.put_letter_name(name) { write_escaped(self.out, value) } else { self.text_slow(name, value) }
    }

    fn int(&mut self, name: &str, value: i64) {
        if self.put_letter_name(name) { self.out.put_decimal(value) } else { self.int_slow(name, value) }
    }
}

/// An upper bound of the length of a header without remark and fields: all names of members, and the longest
/// integers.
pub(in crate::codec) const MAX_FIXED_LEN: usize =
    br#"{"code":-2147483648,"extFields":{},"flag":-2147483648,"language":"OTHER","opaque":-2147483648,"#
        .len()
        + br#""version":-32768}"#.len();

/// The number of bytes that JSON adds to a remark. The binary form adds fewer.
pub(in crate::codec) const REMARK_OVERHEAD: usize = br#","remark":"""#.len();
