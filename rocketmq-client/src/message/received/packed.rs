//! A message that waits in a buffer.

use std::{
    fmt,
    ops::Range,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;

use super::{
    corrupt::{CorruptMessage, Corruption},
    message::ReceivedMessage,
};
use crate::message::compression::{DecompressError, decompress};

/// A message whose body has not been decompressed yet. Decompression can expand a body a thousandfold, so
/// buffers hold this form, and [`unpack`](Self::unpack) a message on delivery.
#[derive(Clone)]
pub(crate) struct PackedMessage {
    /// The message, with an empty body if that is compressed. Not for the application.
    pub(crate) header: ReceivedMessage,
    pub(super) body: PackedBody,
}

#[derive(Clone)]
pub(super) enum PackedBody {
    /// The body is in the header.
    Plain,
    Compressed(Box<CompressedBody>),
    /// A range of a batch after its decompression.
    InBatch(Arc<CompressedBatch>, Range<usize>),
    Corrupt(Arc<Corruption>),
}

#[derive(Clone)]
pub(super) struct CompressedBody {
    pub(super) stored: Bytes,
    pub(super) sys_flag: i32,
    pub(super) max_bytes: usize,
    /// Whether the unpacked message keeps `stored`.
    pub(super) is_kept: bool,
}

pub(super) struct CompressedBatch {
    pub(super) body: CompressedBody,
    pub(super) original_len: usize,
    /// The decompressed batch, cached from the first message that is unpacked until the last.
    pub(super) original: OnceLock<Bytes>,
}

impl PackedMessage {
    /// A message that fails with `error` when it is unpacked. Returns the error if it has no header.
    pub(crate) fn corrupt(error: CorruptMessage) -> Result<Self, CorruptMessage> {
        match error.header {
            Some(header) => Ok(Self { header, body: PackedBody::Corrupt(error.cause) }),
            None => Err(error),
        }
    }

    /// The reverse of [`corrupt`](Self::corrupt).
    pub(crate) fn intact(self) -> Result<Self, CorruptMessage> {
        if self.is_corrupt() { self.unpack().map(Self::from) } else { Ok(self) }
    }

    /// Whether it is known to be corrupt. Its header may lack the tag then.
    pub(crate) const fn is_corrupt(&self) -> bool {
        matches!(self.body, PackedBody::Corrupt(_))
    }

    /// The bytes of its body and properties, as they are kept.
    pub(crate) fn stored_len(&self) -> usize {
        let body = match &self.body {
            PackedBody::Plain | PackedBody::Corrupt(_) => self.header.body().len(),
            PackedBody::Compressed(body) => body.stored.len(),
            PackedBody::InBatch(batch, range) => {
                range.len().saturating_mul(batch.body.stored.len()).div_ceil(batch.original_len)
            }
        };
        body + self.header.properties_len()
    }

    /// Returns the message with its body decompressed.
    pub(crate) fn unpack(self) -> Result<ReceivedMessage, CorruptMessage> {
        let body = match self.body {
            PackedBody::Plain => return Ok(self.header),
            PackedBody::Compressed(body) => match body.decompress() {
                Ok(original) if body.is_kept => {
                    return Ok(self.header.with_body(original).with_stored_body(body.stored, body.sys_flag));
                }
                Ok(original) => Ok(original),
                Err(error) => {
                    let header = self.header.with_stored_body(body.stored, body.sys_flag);
                    return Err(CorruptMessage::of(header, error.into()));
                }
            },
            PackedBody::InBatch(batch, range) => batch.part(range),
            PackedBody::Corrupt(cause) => return Err(CorruptMessage::with_shared_cause(self.header, cause)),
        };
        match body {
            Ok(body) => Ok(self.header.with_body(body)),
            Err(error) => Err(CorruptMessage::of(self.header, error.into())),
        }
    }
}

impl From<ReceivedMessage> for PackedMessage {
    fn from(header: ReceivedMessage) -> Self {
        Self { header, body: PackedBody::Plain }
    }
}

impl CompressedBody {
    pub(super) fn decompress(&self) -> Result<Bytes, DecompressError> {
        decompress(&self.stored, self.sys_flag, self.max_bytes)
    }
}

impl CompressedBatch {
    fn part(&self, range: Range<usize>) -> Result<Bytes, DecompressError> {
        let original = self.original.get().cloned().map_or_else(|| self.body.decompress(), Ok)?;
        Ok(release_shared(self.original.get_or_init(|| original).slice(range), self.original_len))
    }
}

impl fmt::Debug for PackedMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.header.fmt(f)
    }
}

/// Copies `body` if it is less than half of the buffer that it points into, so that holding on to one message
/// does not pin a whole response.
pub(super) fn release_shared(body: Bytes, shared_len: usize) -> Bytes {
    if body.len() < shared_len.div_ceil(2) { Bytes::copy_from_slice(&body) } else { body }
}
