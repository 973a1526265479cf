//! Compressing bodies.

use std::cell::RefCell;

use flate2::{Compress, Compression, FlushCompress, Status};

use super::{format::CompressionFormat, lz4};

/// Compresses `body`. Returns `None` if the result is not smaller.
pub(crate) fn compress(body: &[u8], format: CompressionFormat) -> Option<Vec<u8>> {
    encode(body, format, body.len()).filter(|compressed| compressed.len() < body.len())
}

/// Encodes `body` in `format`, even if that enlarges it. May give up once the result exceeds `max_len`.
pub(crate) fn encode(body: &[u8], format: CompressionFormat, max_len: usize) -> Option<Vec<u8>> {
    match format {
        CompressionFormat::Zlib => zlib(body, max_len),
        CompressionFormat::Lz4 => lz4::compress(body),
        // On any error, the body is sent uncompressed.
        #[cfg(feature = "zstd")]
        CompressionFormat::Zstd => zstd::bulk::compress(body, zstd::DEFAULT_COMPRESSION_LEVEL).ok(),
    }
}

/// Returns `None` if the result is longer than `max_len`.
fn zlib(body: &[u8], max_len: usize) -> Option<Vec<u8>> {
    ZLIB.with_borrow_mut(|state| {
        state.reset();
        let mut compressed = Vec::with_capacity(max_len);
        let status = state.compress_vec(body, &mut compressed, FlushCompress::Finish);
        compressed.shrink_to_fit();
        (status.ok()? == Status::StreamEnd).then_some(compressed)
    })
}

thread_local! {
    /// The reused encoder, about 300 KiB per thread that compresses. Allocating it takes longer than
    /// compressing a short body.
    static ZLIB: RefCell<Compress> = RefCell::new(Compress::new(Compression::new(ZLIB_LEVEL), true));
}

/// The level of the Java client.
const ZLIB_LEVEL: u32 = 5;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::message::compression::{decompress::decompress, format::COMPRESSED};

    const FORMATS: &[CompressionFormat] = &[
        CompressionFormat::Zlib,
        CompressionFormat::Lz4,
        #[cfg(feature = "zstd")]
        CompressionFormat::Zstd,
    ];

    fn round_trip(body: &[u8], format: CompressionFormat) -> Option<usize> {
        let compressed = compress(body, format)?;
        let sys_flag = format.sys_flag();
        assert_ne!(sys_flag & COMPRESSED, 0);
        assert!(decompress(&compressed, sys_flag, body.len()).unwrap() == body, "{format:?}");
        Some(compressed.len())
    }

    #[test]
    #[ignore = "long: tests/run has it"]
    fn a_body_of_several_blocks_reads_as_it_was_written() {
        let body: Vec<_> =
            (0_u32..).flat_map(|number| number.to_string().into_bytes()).take(9 << 20).collect();
        for format in FORMATS {
            assert!(round_trip(&body, *format).unwrap() < body.len(), "{format:?}");
        }
    }

    #[test]
    fn a_body_that_does_not_become_smaller_is_not_compressed() {
        for format in FORMATS {
            assert_eq!(compress(b"", *format), None);
            assert_eq!(compress(b"short", *format), None);
        }
    }

    proptest! {
        #[test]
        fn every_body_reads_as_it_was_written(part in prop::collection::vec(any::<u8>(), 1..200), times in 1_usize..50) {
            for format in FORMATS {
                round_trip(&part.repeat(times), *format);
            }
        }
    }
}
