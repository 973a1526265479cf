//! The head of a frame: everything before its body.

use super::{
    binary,
    command::{FieldSink, HeaderEncoding},
    digits::decimal_len,
    error::EncodeError,
    json,
    parts::CommandParts,
    prefix::{BINARY_FIXED_LEN, FrameLimits, PREFIX_LEN, write_prefix},
    slice_writer::{SLACK, SliceWriter},
};

impl CommandParts<'_> {
    /// An upper bound of the length of the head, computed without encoding it.
    /// [`append_head`](Self::append_head) never writes more.
    pub(crate) fn head_bound(&self) -> usize {
        match self.encoding() {
            HeaderEncoding::Json => self.bound(json::MAX_FIXED_LEN, json::add_escape_growth),
            HeaderEncoding::Binary => self.bound(BINARY_FIXED_LEN, |_, _| ()),
        }
    }

    /// Appends the head: both length words and the header. After an error, the appended bytes are invalid.
    pub(crate) fn append_head(&self, out: &mut Vec<u8>, limits: &FrameLimits) -> Result<(), EncodeError> {
        let start = out.len();
        out.resize(start + TYPICAL_HEAD_LEN, 0);
        self.write_head(out, start)?;
        write_prefix(&mut out[start..], self.encoding(), self.body_len, limits)
    }

    /// Writes the head without its length words from `start` on, and truncates `out` after it. If `out` is
    /// too short, it is extended and the head is written again.
    pub(super) fn write_head(&self, out: &mut Vec<u8>, start: usize) -> Result<(), EncodeError> {
        loop {
            let room = out.len() - start;
            if let Some(len) = self.try_write_head(&mut out[start..])? {
                out.truncate(start + len);
                return Ok(());
            }
            out.resize(start + self.head_bound().max(2 * room), 0);
        }
    }

    /// Writes the head to the start of `buffer` and returns its length; `None` if `buffer` is too short.
    pub(super) fn try_write_head(&self, buffer: &mut [u8]) -> Result<Option<usize>, EncodeError> {
        let len = buffer.len();
        let mut output = SliceWriter::new(buffer);
        output.reserve::<PREFIX_LEN>();
        match self.encoding() {
            HeaderEncoding::Json => json::encode_header(self, &mut output),
            HeaderEncoding::Binary => binary::encode_header(self, &mut output)?,
        }
        Ok(output.finish().map(|left| len - left))
    }

    /// Sums the lengths of the prefix, the `fixed` part, the remark and the fields, plus their escape
    /// overhead from `add_escape_growth` and the writer's slack.
    fn bound(&self, fixed: usize, add_escape_growth: impl Fn(&mut usize, &str)) -> usize {
        let mut bytes = PREFIX_LEN + fixed + SLACK;
        if let Some(remark) = self.remark {
            bytes += json::REMARK_OVERHEAD + remark.len();
            add_escape_growth(&mut bytes, remark);
        }
        let mut bound = HeadBound { bytes, add_escape_growth };
        self.write_fields(&mut bound);
        bound.bytes
    }
}

/// Adds up an upper bound of the length of the encoded fields.
struct HeadBound<E> {
    bytes: usize,
    /// Adds the number of bytes by which escapes may lengthen a text.
    add_escape_growth: E,
}

impl<E: Fn(&mut usize, &str)> FieldSink for HeadBound<E> {
    fn text(&mut self, name: &str, value: &str) {
        self.bytes += FIELD_OVERHEAD + name.len() + value.len();
        (self.add_escape_growth)(&mut self.bytes, name);
        (self.add_escape_growth)(&mut self.bytes, value);
    }

    fn int(&mut self, name: &str, value: i64) {
        self.bytes += FIELD_OVERHEAD + name.len() + decimal_len(value);
        (self.add_escape_growth)(&mut self.bytes, name);
    }
}

/// The number of bytes that either encoding adds to a field: `,"":""`, or two lengths.
const FIELD_OVERHEAD: usize = 6;
/// A length that most heads do not exceed.
pub(super) const TYPICAL_HEAD_LEN: usize = 512;
