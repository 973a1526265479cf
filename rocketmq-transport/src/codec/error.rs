//! Errors of encoding and decoding.

mod first_bytes;
mod json;

pub use self::{first_bytes::FirstBytes, json::JsonError};

/// The error returned when a request or response cannot be encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// The frame would be longer than the limit.
    #[error("frame of {size} bytes is over the limit of {limit}")]
    FrameTooLong {
        /// The frame length, including the four-byte length prefix.
        size: usize,
        /// The limit.
        limit: usize,
    },
    /// The header would be longer than the limit.
    #[error("header of {size} bytes is over the limit of {limit}")]
    HeaderTooLong {
        /// The length of the header.
        size: usize,
        /// The limit.
        limit: usize,
    },
    /// The binary form cannot hold a field name of this length.
    #[error("field name of {size} bytes; a binary header allows 1 to 32767")]
    NameLength {
        /// The length of the name.
        size: usize,
    },
}

impl EncodeError {
    /// The stable error code: `RMQ-T05`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T05"
    }
}

/// The error returned when received bytes are not a valid frame. Cheap to clone: it holds nothing on the
/// heap.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The frame exceeds the limit. A peer that speaks another protocol usually causes this error, because
    /// its first bytes are read as a length.
    #[error("frame of {size} bytes is over the limit of {limit}; it begins with {first}")]
    TooLong {
        /// The frame length, including the four-byte length prefix.
        size: u64,
        /// The limit.
        limit: usize,
        /// The first bytes of the frame.
        first: FirstBytes,
    },
    /// The frame is too short to hold the length of its header.
    #[error("frame announces {announced} bytes after its length word, at least 4 are needed")]
    TooShort {
        /// The announced number of bytes after the length word.
        announced: u32,
    },
    /// The encoding of the header is unknown.
    #[error(
        "header encoding {byte} is unknown, 0 (JSON) or 1 (binary) expected; the frame begins with {first}"
    )]
    UnknownEncoding {
        /// The byte that names the encoding.
        byte: u8,
        /// The first bytes of the frame.
        first: FirstBytes,
    },
    /// The header is longer than the rest of its frame.
    #[error("header of {announced} bytes does not fit the {room} bytes of its frame")]
    HeaderBeyondFrame {
        /// The length of the header.
        announced: usize,
        /// The rest of the frame, in bytes.
        room: usize,
    },
    /// The header is shorter than the shortest valid one.
    #[error("header of {announced} bytes, at least {least} are needed; the frame begins with {first}")]
    HeaderTooShort {
        /// The length of the header.
        announced: usize,
        /// The length of the shortest valid header in this encoding.
        least: usize,
        /// The first bytes of the frame.
        first: FirstBytes,
    },
    /// The header is longer than the limit.
    #[error("header of {size} bytes is over the limit of {limit}")]
    HeaderTooLong {
        /// The length of the header.
        size: usize,
        /// The limit.
        limit: usize,
    },
    /// The JSON header is malformed.
    #[error("JSON header: {0}")]
    Json(JsonError),
    /// A response has no opaque, so its request is unknown.
    #[error("response without an opaque")]
    MissingOpaque,
    /// A part of a binary header is longer than the rest of the header.
    #[error("binary header: {part} announces {announced} bytes, {room} are left")]
    Overrun {
        /// The name of the part.
        part: &'static str,
        /// Its announced length, or the size of an integer. A negative length is always refused.
        announced: i64,
        /// The rest of the header, in bytes.
        room: usize,
    },
    /// A string in a binary header is not valid UTF-8.
    #[error("binary header: {part} is not UTF-8")]
    NotUtf8 {
        /// The name of the part.
        part: &'static str,
    },
    /// A binary header has bytes after its last field.
    #[error("binary header: {left} bytes are left over after its last field")]
    LeftOver {
        /// The number of trailing bytes.
        left: usize,
    },
}

impl FrameError {
    /// The stable error code: `RMQ-T12`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T12"
    }
}

impl From<JsonError> for FrameError {
    fn from(error: JsonError) -> Self {
        Self::Json(error)
    }
}
