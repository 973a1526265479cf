//! The prefix of a frame, the eight bytes before its header, and the limits that apply to it.

use super::{
    command::HeaderEncoding,
    error::{EncodeError, FirstBytes, FrameError},
};

/// Size limits for sent and received frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameLimits {
    /// The maximum frame length in bytes, including the four-byte length prefix. Default 16 MiB, which is
    /// also the brokers' limit.
    pub max_frame_bytes: usize,
    /// The maximum length of a header in bytes. Default 1 MiB.
    pub max_header_bytes: usize,
}

impl Default for FrameLimits {
    fn default() -> Self {
        Self { max_frame_bytes: 16 << 20, max_header_bytes: 1 << 20 }
    }
}

/// The lengths in a prefix, and the encoding of the header.
pub(super) struct FramePrefix {
    pub(super) frame_len: usize,
    pub(super) body_at: usize,
    pub(super) encoding: HeaderEncoding,
}

impl FramePrefix {
    /// Reads and checks the prefix at the start of `buffer`. Returns `None` until it has arrived.
    pub(super) fn read(buffer: &[u8], limits: &FrameLimits) -> Result<Option<Self>, FrameError> {
        let Some(announced) = buffer.first_chunk().copied().map(u32::from_be_bytes) else { return Ok(None) };
        let size = u64::from(announced) + LENGTH_LEN as u64;
        let frame_len = match usize::try_from(size) {
            Ok(len) if len <= limits.max_frame_bytes => len,
            _ => {
                return Err(FrameError::TooLong {
                    size,
                    limit: limits.max_frame_bytes,
                    first: FirstBytes::of(buffer),
                });
            }
        };
        if frame_len < PREFIX_LEN {
            return Err(FrameError::TooShort { announced });
        }
        let Some(&[byte, high, middle, low]) = buffer.get(LENGTH_LEN..).and_then(<[u8]>::first_chunk) else {
            return Ok(None);
        };
        let (encoding, least) = match byte {
            JSON => (HeaderEncoding::Json, MIN_JSON_LEN),
            BINARY => (HeaderEncoding::Binary, BINARY_FIXED_LEN),
            _ => return Err(FrameError::UnknownEncoding { byte, first: FirstBytes::of(buffer) }),
        };
        let header_len = u32::from_be_bytes([0, high, middle, low]) as usize;
        let room = frame_len - PREFIX_LEN;
        if header_len > room {
            return Err(FrameError::HeaderBeyondFrame { announced: header_len, room });
        }
        if header_len < least {
            return Err(FrameError::HeaderTooShort {
                announced: header_len,
                least,
                first: FirstBytes::of(buffer),
            });
        }
        if header_len > limits.max_header_bytes {
            return Err(FrameError::HeaderTooLong { size: header_len, limit: limits.max_header_bytes });
        }
        Ok(Some(Self { frame_len, body_at: PREFIX_LEN + header_len, encoding }))
    }
}

/// Writes the prefix to the start of `head`. Fails if the header or the frame is over its limit.
pub(super) fn write_prefix(
    head: &mut [u8],
    encoding: HeaderEncoding,
    body_len: usize,
    limits: &FrameLimits,
) -> Result<(), EncodeError> {
    let header_len = head.len() - PREFIX_LEN;
    let limit = limits.max_header_bytes.min(MAX_HEADER_LEN);
    if header_len > limit {
        return Err(EncodeError::HeaderTooLong { size: header_len, limit });
    }
    let size = head.len().saturating_add(body_len);
    let announced = u32::try_from(size - LENGTH_LEN).ok().filter(|_| size <= limits.max_frame_bytes);
    let Some(announced) = announced else {
        return Err(EncodeError::FrameTooLong { size, limit: limits.max_frame_bytes });
    };
    let encoding = match encoding {
        HeaderEncoding::Json => JSON,
        HeaderEncoding::Binary => BINARY,
    };
    let header_word = u32::from(encoding) << 24 | header_len as u32;
    head[..PREFIX_LEN].copy_from_slice(&(u64::from(announced) << 32 | u64::from(header_word)).to_be_bytes());
    Ok(())
}

/// The length of the length word, which counts the rest of the frame.
pub(super) const LENGTH_LEN: usize = 4;
/// The length of the prefix: the length word, one byte for the encoding, and the length of the header in 24
/// bits.
pub(super) const PREFIX_LEN: usize = 8;
/// The longest header whose length fits into 24 bits.
pub(super) const MAX_HEADER_LEN: usize = (1 << 24) - 1;
/// The encoding byte of a JSON header (`SerializeType.JSON`).
pub(super) const JSON: u8 = 0;
/// The encoding byte of a binary header (`SerializeType.ROCKETMQ`).
pub(super) const BINARY: u8 = 1;
/// The shortest JSON header, `{}`.
pub(super) const MIN_JSON_LEN: usize = 2;
/// The length of the fixed part of a binary header: code, language, version, opaque, flag, and the lengths of
/// remark and fields.
pub(super) const BINARY_FIXED_LEN: usize = 21;
