//! Compressed bodies.

use std::io::{Read, Write};

use allocation_counter::measure;
use flate2::{Compression, read::ZlibEncoder};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use super::{read_one, record, response};
use crate::message::{
    received::{CorruptMessageKind, DecodeLimits, decode},
    stored::StoredRecord,
};

/// `sysFlag` for each type of compression.
pub(super) const ZLIB: i32 = 0x301;
pub(super) const LZ4: i32 = 0x101;
pub(super) const ZSTD: i32 = 0x201;

pub(super) fn compress(body: &[u8], sys_flag: i32) -> Vec<u8> {
    match sys_flag {
        LZ4 => lz4(body, FrameInfo::new().block_size(BlockSize::Max4MB)),
        ZSTD => compress_to_vec(body, CompressionLevel::Fastest),
        _ => {
            let mut out = Vec::new();
            ZlibEncoder::new(body, Compression::default()).read_to_end(&mut out).unwrap();
            out
        }
    }
}

fn lz4(body: &[u8], frame: FrameInfo) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

pub(super) fn compressed(body: &[u8], sys_flag: i32) -> StoredRecord {
    StoredRecord { sys_flag, ..record(0, compress(body, sys_flag)) }
}

/// A text that compresses well and has repetitions over long distances.
fn text(length: usize) -> Vec<u8> {
    (0_u32..).flat_map(|number| (number % 9_973).to_string().into_bytes()).take(length).collect()
}

#[test]
fn each_type_of_compression_is_undone() {
    for sys_flag in [0x1, ZLIB, LZ4, ZSTD] {
        for length in [0, 1, 5_000, 300_000] {
            let body = text(length);
            let message = read_one(&compressed(&body, sys_flag)).unwrap();
            assert!(message.body() == &body, "{length} bytes with {sys_flag:#X}");
        }
    }
}

#[test]
fn lz4_frames_of_several_blocks_and_of_other_clients_are_read() {
    for (length, frame) in [
        (5_000_000, FrameInfo::new().block_size(BlockSize::Max4MB)),
        (300_000, FrameInfo::new().block_mode(BlockMode::Linked).block_size(BlockSize::Max64KB)),
        (
            300_000,
            FrameInfo::new().block_checksums(true).content_checksum(true).block_size(BlockSize::Max256KB),
        ),
        (300_000, FrameInfo::new().content_size(Some(300_000)).block_size(BlockSize::Max64KB)),
    ] {
        let body = text(length);
        let stored = StoredRecord { sys_flag: LZ4, ..record(0, lz4(&body, frame)) };
        assert!(read_one(&stored).unwrap().body() == &body);
    }
}

#[test]
fn a_body_that_is_cut_or_not_compressed_is_an_error() {
    for sys_flag in [ZLIB, LZ4, ZSTD] {
        let whole = compress(&text(5_000), sys_flag);
        for length in 0..whole.len() {
            let cut = StoredRecord { sys_flag, ..record(9, whole[..length].to_vec()) };
            let error = read_one(&cut).expect_err("the body is cut");
            assert_eq!((error.kind(), error.queue_offset()), (CorruptMessageKind::Compression, Some(9)));
        }
        let plain = read_one(&StoredRecord { sys_flag, ..record(9, "two apples") }).unwrap_err();
        assert_eq!(plain.kind(), CorruptMessageKind::Compression);
    }
    let unknown = read_one(&StoredRecord { sys_flag: 0x401, ..record(9, "two apples") }).unwrap_err();
    assert_eq!(unknown.kind(), CorruptMessageKind::Compression);
}

#[test]
fn a_small_record_does_not_take_all_memory() {
    let zeros = vec![0; 12 << 20];
    for sys_flag in [ZLIB, LZ4, ZSTD] {
        let bomb = response([&compressed(&zeros, sys_flag)]);
        let limits = DecodeLimits { max_body_bytes: 1 << 20, ..DecodeLimits::default() };
        let mut error = None;
        let memory = measure(|| error = decode(bomb, &"broker-a".into(), limits).find_map(Result::err));
        assert_eq!(error.expect("more than the limit").kind(), CorruptMessageKind::TooLarge);
        assert!(memory.bytes_max < 8 << 20, "{sys_flag:#X}: {} bytes", memory.bytes_max);
    }
}

#[test]
fn a_body_of_several_frames_is_not_cut_after_the_first() {
    let skippable = b"\x5F\x2A\x4D\x18\x02\0\0\0??";
    let checked = lz4(b"two ", FrameInfo::new().content_checksum(true));
    for (sys_flag, first) in [(LZ4, checked), (ZSTD, compress(b"two ", ZSTD))] {
        let second = compress(b"apples", sys_flag);
        let read = |parts: &[&[u8]], max_body_bytes| {
            let stored = response([&StoredRecord { sys_flag, ..record(0, parts.concat()) }]);
            let message =
                decode(stored, &"b".into(), DecodeLimits { max_body_bytes, ..DecodeLimits::default() })
                    .next()
                    .unwrap();
            message.map(|message| message.body().clone()).map_err(|error| error.kind())
        };
        assert_eq!(read(&[&first, &second], 10).unwrap(), "two apples");
        assert_eq!(read(&[skippable, &first, skippable, &second, skippable], 10).unwrap(), "two apples");
        assert_eq!(read(&[&first, &[0; 8]], 10).unwrap(), "two ", "padding is no frame");
        assert_eq!(read(&[&first, &second], 9), Err(CorruptMessageKind::TooLarge));
        for cut in [&first[..first.len() - 1], &second[..8], &skippable[..9]] {
            assert_eq!(read(&[&first, cut], 10), Err(CorruptMessageKind::Compression));
        }
    }
}
