//! The frame format of LZ4.
//!
//! Frames are parsed here because the `lz4_flex` frame decoder accepts an empty body as an empty frame, and
//! allocates for the largest possible block (4 MiB) for each message.

use std::io::{self, Write};

use bytes::{Buf, TryGetError};
use lz4_flex::{
    block::{DecompressError, decompress_into_with_dict},
    frame::{BlockMode, FrameEncoder, FrameInfo},
};

/// Compresses `body` into one frame. Its blocks are independent, because the Java client rejects linked
/// blocks.
pub(super) fn compress(body: &[u8]) -> Option<Vec<u8>> {
    let info = FrameInfo::new().block_mode(BlockMode::Independent);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::with_capacity(body.len() / 2));
    encoder.write_all(body).ok()?;
    encoder.finish().ok()
}

/// Decompresses one frame. Stops once the output exceeds `max` bytes, which it does by at most one block.
pub(super) fn decompress(frame: &mut &[u8], max: usize) -> io::Result<Vec<u8>> {
    let header = Header::read(frame)?;
    let mut original = Vec::new();
    loop {
        let length = frame.try_get_u32_le().map_err(cut_short)?;
        if length == END_MARK && header.content_checksum {
            frame.try_get_u32_le().map_err(cut_short)?;
        }
        if length == END_MARK || original.len() > max {
            return Ok(original);
        }
        let stored = usize::try_from(length & !UNCOMPRESSED).expect("at least 32 bits");
        if stored > header.max_block {
            return Err(invalid("a block is longer than its maximum"));
        }
        let block = frame.split_off(..stored).ok_or_else(|| invalid("the end of a block is missing"))?;
        if length & UNCOMPRESSED == 0 {
            header.decompress_block(block, &mut original)?;
        } else {
            original.extend_from_slice(block);
        }
        if header.block_checksums {
            frame.try_get_u32_le().map_err(cut_short)?;
        }
    }
}

struct Header {
    max_block: usize,
    /// Blocks refer to earlier ones.
    linked: bool,
    /// Whether blocks carry checksums. They are not verified, because the record has its own checksum.
    block_checksums: bool,
    content_checksum: bool,
}

impl Header {
    fn read(frame: &mut &[u8]) -> io::Result<Self> {
        if frame.try_get_u32_le().map_err(cut_short)? != MAGIC {
            return Err(invalid("unknown magic"));
        }
        let flags = frame.try_get_u8().map_err(cut_short)?;
        let block = frame.try_get_u8().map_err(cut_short)?;
        let max_block = match (block >> 4) & 7 {
            size @ 4..=7 => 1 << (8 + 2 * size),
            _ => return Err(invalid("unknown block size")),
        };
        if flags >> 6 != VERSION || flags & DICTIONARY != 0 {
            return Err(invalid("unknown version or dictionary"));
        }
        // The original length, which may be wrong, and the checksum of the header.
        let rest = if flags & CONTENT_SIZE == 0 { 1 } else { 9 };
        frame.split_off(..rest).ok_or_else(|| invalid("the end of the header is missing"))?;
        Ok(Self {
            max_block,
            linked: flags & INDEPENDENT_BLOCKS == 0,
            block_checksums: flags & BLOCK_CHECKSUMS != 0,
            content_checksum: flags & CONTENT_CHECKSUM != 0,
        })
    }

    /// Decompresses a block and appends it to `original`. The output length is unknown, so the buffer grows
    /// until the block fits.
    fn decompress_block(&self, block: &[u8], original: &mut Vec<u8>) -> io::Result<()> {
        let start = original.len();
        let mut room = (4 * block.len()).min(self.max_block);
        loop {
            original.resize(start + room, 0);
            let (before, free) = original.split_at_mut(start);
            let earlier = if self.linked { &before[start.saturating_sub(WINDOW)..] } else { &[] };
            match decompress_into_with_dict(block, free, earlier) {
                Ok(written) => {
                    original.truncate(start + written);
                    return Ok(());
                }
                Err(DecompressError::OutputTooSmall { .. }) if room < self.max_block => {
                    room = (4 * room).min(self.max_block);
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }
}

fn cut_short(_: TryGetError) -> io::Error {
    invalid("the end is missing")
}

fn invalid(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

pub(super) const MAGIC: u32 = 0x184D_2204;
const VERSION: u8 = 1;
/// The flags of a frame.
const INDEPENDENT_BLOCKS: u8 = 0x20;
const BLOCK_CHECKSUMS: u8 = 0x10;
const CONTENT_SIZE: u8 = 0x08;
const CONTENT_CHECKSUM: u8 = 0x04;
const DICTIONARY: u8 = 0x01;
/// The length of a block that ends the frame.
const END_MARK: u32 = 0;
/// The bit of the length of a block that is not compressed.
const UNCOMPRESSED: u32 = 1 << 31;
/// How far a block refers to earlier ones.
const WINDOW: usize = 64 << 10;
