//! The formats, and the bits of `sysFlag` that name them (`MessageSysFlag`).

/// A compression format for message bodies. The format is recorded in the message, so consumers decompress
/// the body automatically.
///
/// Use zlib if the topic has consumers in languages other than Rust and Java. Apache's Go client delivers
/// LZ4 and Zstandard bodies still compressed, without an error, and its Python client aborts the process.
///
/// Do not compress for gRPC consumers. Apache's proxy tells them that every compressed body is gzip, so its
/// Node.js client cannot read any of these formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CompressionFormat {
    /// zlib with level 5, the default of the Java client. Apache's Java, Go and Python consumers read it.
    Zlib,
    /// LZ4, the fastest format, with the lowest compression ratio. Java consumers read it since version
    /// 4.9.4.
    Lz4,
    /// Zstandard at level 3, which is faster than zlib at about the same compression ratio. Java consumers
    /// read it since version 4.9.4.
    ///
    /// Requires the `zstd` feature. Receiving such messages does not.
    #[cfg(feature = "zstd")]
    Zstd,
}

impl CompressionFormat {
    /// The bits of `sysFlag` for a body in this format.
    pub(crate) const fn sys_flag(self) -> i32 {
        let bits = match self {
            Self::Zlib => ZLIB,
            Self::Lz4 => LZ4,
            #[cfg(feature = "zstd")]
            Self::Zstd => ZSTD,
        };
        COMPRESSED | bits << TYPE_SHIFT
    }
}

/// The type of compression in `sysFlag`.
pub(super) const fn type_of(sys_flag: i32) -> i32 {
    (sys_flag >> TYPE_SHIFT) & TYPE_MASK
}

/// The bit for a compressed body.
pub(crate) const COMPRESSED: i32 = 0x1;
const TYPE_SHIFT: i32 = 8;
const TYPE_MASK: i32 = 7;
/// The type sent by older clients, which only support zlib.
pub(super) const UNNAMED_ZLIB: i32 = 0;
pub(super) const LZ4: i32 = 1;
pub(super) const ZSTD: i32 = 2;
pub(super) const ZLIB: i32 = 3;
/// All bits that concern compression.
pub(crate) const COMPRESSION_BITS: i32 = COMPRESSED | TYPE_MASK << TYPE_SHIFT;
