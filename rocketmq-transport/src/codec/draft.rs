//! A request's head (the frame prefix and header), drafted before admission and finished once its opaque is
//! known.
//!
//! Admission charges the length of the head, so the head is encoded first. The opaque is issued by a
//! connection, which is chosen later.

use std::ops::Range;

use super::{
    binary,
    command::{HeaderEncoding, Opaque},
    error::EncodeError,
    head::TYPICAL_HEAD_LEN,
    json,
    parts::CommandParts,
    prefix::{FrameLimits, PREFIX_LEN, write_prefix},
    slice_writer::{SLACK, SliceWriter},
};

/// Everything before the body of a request that has no opaque yet.
#[derive(Debug)]
pub(crate) struct DraftHead {
    bytes: Vec<u8>,
    /// The position of the opaque. The longest possible opaque is a placeholder until the real one is known.
    opaque: Range<usize>,
    encoding: HeaderEncoding,
}

impl DraftHead {
    /// Encodes the head of `parts` into `buffer`, whose content is overwritten.
    pub(crate) fn new(parts: &CommandParts<'_>, mut buffer: Vec<u8>) -> Result<Self, EncodeError> {
        let parts = CommandParts { opaque: LONGEST_OPAQUE, ..*parts };
        buffer.resize(buffer.capacity().max(TYPICAL_HEAD_LEN), 0);
        parts.write_head(&mut buffer, 0)?;
        let encoding = parts.encoding();
        let opaque = match encoding {
            HeaderEncoding::Json => json::opaque_range(&buffer, &parts),
            HeaderEncoding::Binary => {
                PREFIX_LEN + binary::OPAQUE_RANGE.start..PREFIX_LEN + binary::OPAQUE_RANGE.end
            }
        };
        Ok(Self { bytes: buffer, opaque, encoding })
    }

    /// An upper bound of the length of the finished head.
    pub(crate) const fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the buffer of a head that is not needed.
    pub(crate) fn into_buffer(self) -> Vec<u8> {
        self.bytes
    }

    /// Inserts the opaque and the lengths of header and frame.
    pub(crate) fn finish(
        self,
        opaque: Opaque,
        body_len: usize,
        limits: &FrameLimits,
    ) -> Result<Vec<u8>, EncodeError> {
        let Self { bytes: mut head, opaque: Range { start, end }, encoding } = self;
        match encoding {
            HeaderEncoding::Json => {
                let mut digits = [0; MAX_OPAQUE_LEN + SLACK];
                let mut output = SliceWriter::new(&mut digits);
                output.put_decimal(opaque.0.into());
                let len = MAX_OPAQUE_LEN + SLACK - output.remaining();
                let tail = head.len() - end;
                head.copy_within(end.., start + len);
                head[start..start + len].copy_from_slice(&digits[..len]);
                head.truncate(start + len + tail);
            }
            HeaderEncoding::Binary => head[start..end].copy_from_slice(&opaque.0.to_be_bytes()),
        }
        write_prefix(&mut head, encoding, body_len, limits)?;
        Ok(head)
    }
}

const LONGEST_OPAQUE: Opaque = Opaque(i32::MIN);
/// The length of the longest opaque in decimal, with its sign.
const MAX_OPAQUE_LEN: usize = 11;
