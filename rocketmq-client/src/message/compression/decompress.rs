//! Decompressing bodies.

use std::io::{self, Read};

use bytes::{Buf, Bytes};
use flate2::bufread::ZlibDecoder;
use ruzstd::decoding::StreamingDecoder;

use super::{
    format::{LZ4, UNNAMED_ZLIB, ZLIB, ZSTD, type_of},
    lz4,
};

/// Why a body cannot be decompressed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecompressError {
    #[error("unknown compression type {0}")]
    UnknownType(i32),
    #[error("the decompressed body exceeds {max} bytes")]
    TooLarge { max: usize },
    #[error("the body is not valid {format}")]
    Corrupt { format: &'static str, source: io::Error },
}

/// Decompresses `body`. Fails if the result exceeds `max` bytes.
pub(crate) fn decompress(body: &[u8], sys_flag: i32, max: usize) -> Result<Bytes, DecompressError> {
    let (format, original) = match type_of(sys_flag) {
        UNNAMED_ZLIB | ZLIB => ("zlib", read_to_limit(ZlibDecoder::new(body), body.len(), max)),
        LZ4 => ("LZ4", frames(body, lz4::MAGIC, max, lz4::decompress)),
        ZSTD => ("zstd", frames(body, ZSTD_MAGIC, max, |body, rest| zstd(body, rest, max))),
        unknown => return Err(DecompressError::UnknownType(unknown)),
    };
    match original {
        Ok(original) if original.len() <= max => Ok(original.into_boxed_slice().into()),
        Ok(_) => Err(DecompressError::TooLarge { max }),
        Err(source) => Err(DecompressError::Corrupt { format, source }),
    }
}

/// Decompresses and concatenates consecutive frames, as the Java client does, until the output exceeds `max`
/// bytes. Trailing bytes that do not start a frame are ignored, as they are with zlib.
fn frames(
    mut body: &[u8],
    magic: u32,
    max: usize,
    read_frame: impl Fn(&mut &[u8], usize) -> io::Result<Vec<u8>>,
) -> io::Result<Vec<u8>> {
    skip_metadata(&mut body)?;
    let mut original = read_frame(&mut body, max)?;
    while original.len() <= max {
        skip_metadata(&mut body)?;
        if !body.starts_with(&magic.to_le_bytes()) {
            break;
        }
        original.append(&mut read_frame(&mut body, max - original.len())?);
    }
    Ok(original)
}

/// Skips the skippable frames, which LZ4 and zstd share (RFC 8878, 3.1.2).
fn skip_metadata(body: &mut &[u8]) -> io::Result<()> {
    while let [0x50..=0x5F, 0x2A, 0x4D, 0x18, ..] = body {
        body.advance(4);
        let length = body.try_get_u32_le()? as usize;
        body.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?;
    }
    Ok(())
}

/// Decompresses one frame. `rest` is what remains of the body's limit of `max` bytes.
fn zstd(body: &mut &[u8], rest: usize, max: usize) -> io::Result<Vec<u8>> {
    // Cap the size hint, because `body` may consist of many small frames.
    let compressed = body.len().min(16 << 10);
    // The decoder keeps a window of the output in memory.
    let window = u64::try_from(max).unwrap_or(u64::MAX).max(MIN_ZSTD_WINDOW);
    let decoder = StreamingDecoder::new_with_max_window_size(body, window).map_err(io::Error::other)?;
    read_to_limit(decoder, compressed, rest)
}

/// Reads up to one byte more than `max`.
fn read_to_limit(decoder: impl Read, compressed: usize, max: usize) -> io::Result<Vec<u8>> {
    let mut original = Vec::with_capacity(compressed.saturating_mul(4).min(max));
    decoder.take(u64::try_from(max).unwrap_or(u64::MAX).saturating_add(1)).read_to_end(&mut original)?;
    Ok(original)
}

const ZSTD_MAGIC: u32 = 0xFD2F_B528;
/// The window that each decoder of zstd should support (RFC 8878, 3.1.1.1.2).
const MIN_ZSTD_WINDOW: u64 = 8 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_frame_gets_only_the_rest_of_the_limit() {
        let max = 1 << 20;
        let block = 64 << 10;
        let info = lz4_flex::frame::FrameInfo::new().block_size(lz4_flex::frame::BlockSize::Max64KB);
        let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
        io::copy(&mut io::repeat(7).take(max as u64), &mut encoder).unwrap();
        let body = encoder.finish().unwrap().repeat(2);
        assert_eq!(frames(&body, lz4::MAGIC, max, lz4::decompress).unwrap().len(), max + block);
    }
}
