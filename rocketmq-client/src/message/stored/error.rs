//! Why a record cannot be read.

use bytes::TryGetError;

/// Why a record cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    /// The length is impossible, so the records after it cannot be found either.
    #[error("an entry of {length} bytes where {left} are left")]
    Length { length: i64, left: usize },
    #[error("its length includes the next record")]
    Overlap,
    #[error("a batch has more than {0} messages")]
    TooManyEntries(usize),
    #[error("unknown magic {0:#010X}")]
    Magic(u32),
    #[error("it ends within a field")]
    CutShort,
    #[error("{name} is {value}")]
    Value { name: &'static str, value: i64 },
    #[error("bytes that are not UTF-8 in {0}")]
    NotUtf8(&'static str),
    #[error("the body's checksum is {actual:#010X}, not {stored:#010X}")]
    Checksum { stored: u32, actual: u32 },
}

impl From<TryGetError> for RecordError {
    fn from(_: TryGetError) -> Self {
        Self::CutShort
    }
}
