//! Compressed bodies, in the formats of the Java clients.

pub(crate) mod compress;
pub(super) mod decompress;
mod format;
mod lz4;

pub use self::format::CompressionFormat;
pub(crate) use self::{
    compress::compress,
    decompress::{DecompressError, decompress},
    format::{COMPRESSED, COMPRESSION_BITS},
};

/// Which bodies a producer compresses
/// ([`ProducerBuilder::compression`](crate::ProducerBuilder::compression)), and how.
///
/// The default matches the Java client: zlib for bodies of 4 KiB or more. Go and Python consumers [cannot
/// read the other formats](CompressionFormat).
///
/// # Examples
///
/// ```
/// use rocketmq_client::{Client, Compression, CompressionFormat};
///
/// let mut compression = Compression::from(CompressionFormat::Lz4);
/// compression.min_bytes = 1_024;
/// let client = Client::builder().namesrv("127.0.0.1:9876").build()?;
/// let producer = client.producer("orders").compression(compression).build()?;
/// # Ok::<(), rocketmq_client::BuildError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Compression {
    /// The format. Default zlib.
    pub format: CompressionFormat,
    /// The minimum body size to compress, in bytes. Default 4,096, as in the Java client.
    pub min_bytes: usize,
}

impl Default for Compression {
    fn default() -> Self {
        CompressionFormat::Zlib.into()
    }
}

impl From<CompressionFormat> for Compression {
    fn from(format: CompressionFormat) -> Self {
        Self { format, min_bytes: 4_096 }
    }
}
