//! Decodes received bytes into commands, within limits.

use bytes::{Buf, Bytes, BytesMut};

use super::{
    binary,
    command::HeaderEncoding,
    error::FrameError,
    json,
    prefix::{FrameLimits, FramePrefix, LENGTH_LEN, PREFIX_LEN},
    received::Command,
};

/// Removes the next frame from `buffer` and decodes it. Returns `None` until the whole frame has arrived.
///
/// The announced lengths are checked as soon as they arrive. No memory is reserved for them: the buffer grows
/// with the bytes that arrive. The whole header is validated up front, so the methods of [`Command`] never
/// encounter malformed bytes. The body is not copied, but a frame of at most 4 KiB is copied whole, so that a
/// small command does not keep a large read buffer alive.
///
/// The decoder is lenient in two cases: an unpaired surrogate in a JSON string is read as U+FFFD, and a
/// request without an opaque gets opaque 0.
///
/// # Errors
///
/// Fails if the bytes are not a valid frame, and leaves them in `buffer`. The stream cannot be read any
/// further, because the start of the next frame is unknown.
///
/// # Examples
///
/// ```
/// use bytes::BytesMut;
/// use rocketmq_transport::{Code, FrameError, FrameLimits, Opaque, decode_frame};
///
/// let frame = *b"\0\0\0\x23\0\0\0\x1f{\"code\":17,\"flag\":1,\"opaque\":7}";
/// let limits = FrameLimits::default();
/// let mut buffer = BytesMut::from(&frame[..20]);
/// assert!(decode_frame(&mut buffer, &limits)?.is_none());
///
/// buffer.extend_from_slice(&frame[20..]);
/// let command = decode_frame(&mut buffer, &limits)?.expect("a whole frame");
/// assert_eq!((command.code(), command.opaque()), (Code(17), Opaque(7)));
///
/// let mut web_page = BytesMut::from("HTTP/1.1 400 Bad Request");
/// let error = decode_frame(&mut web_page, &limits).expect_err("no frame is as long");
/// assert!(error.to_string().contains("HTTP/1"));
/// # Ok::<(), FrameError>(())
/// ```
pub fn decode_frame(buffer: &mut BytesMut, limits: &FrameLimits) -> Result<Option<Command>, FrameError> {
    decode(buffer, limits, take)
}

fn take(buffer: &mut BytesMut, len: usize) -> Bytes {
    if len > MAX_COPIED {
        return buffer.split_to(len).freeze();
    }
    let frame = Bytes::copy_from_slice(&buffer[..len]);
    buffer.advance(len);
    frame
}

/// The announced length of the frame at the start of `bytes`, once it has arrived. [`decode`] checks it
/// against the limits.
pub(crate) fn announced_len(bytes: &[u8]) -> Option<usize> {
    let announced = bytes.first_chunk().copied().map(u32::from_be_bytes)?;
    Some(announced as usize + LENGTH_LEN)
}

/// Decodes the frame at the start of `buffer` and removes it with `take`, which is given the length of the
/// frame. Returns `None` until the whole frame has arrived.
///
/// # Errors
///
/// Same as [`decode_frame`].
#[inline]
pub(crate) fn decode<B: AsRef<[u8]>>(
    buffer: &mut B,
    limits: &FrameLimits,
    take: impl FnOnce(&mut B, usize) -> Bytes,
) -> Result<Option<Command>, FrameError> {
    let bytes = buffer.as_ref();
    let Some(prefix) = FramePrefix::read(bytes, limits)? else { return Ok(None) };
    let Some(header) = bytes.get(PREFIX_LEN..prefix.body_at) else { return Ok(None) };
    if bytes.len() < prefix.frame_len {
        return Ok(None);
    }
    let parsed = match prefix.encoding {
        HeaderEncoding::Json => json::decode_header(header)?,
        HeaderEncoding::Binary => binary::decode_header(header)?,
    };
    let frame = take(buffer, prefix.frame_len);
    Ok(Some(Command::new(frame, parsed, prefix.body_at, prefix.encoding)))
}

/// The longest frame that is copied out of the read buffer, so that it does not keep the buffer alive.
const MAX_COPIED: usize = 4 << 10;
