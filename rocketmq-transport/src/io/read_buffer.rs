//! The bytes read from a stream that are not decoded yet.

use std::{
    fmt, io, mem,
    sync::{Arc, Weak},
};

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::pool::BufferPool;
use crate::codec::{Command, FrameError, FrameLimits, announced_len, decode};

/// Reads a stream and takes frames out of it.
///
/// Each frame gets memory of its own: a command that is kept alive keeps at most twice its length allocated,
/// or [`CHUNK_LEN`] bytes if it is small. The buffer itself stays small. A larger frame grows it as it
/// arrives, up to the exact length of the frame, and then takes over its memory.
pub(crate) struct ReadBuffer {
    bytes: Vec<u8>,
    /// The position of the first byte that has not been taken.
    start: usize,
    /// The memory that the next read needs, in bytes.
    read_len: usize,
    /// Memory for the next small frames.
    chunk: BytesMut,
    /// The memory of dropped frames. An allocator would return it to the system after each burst, and the
    /// next one would fault it in again.
    spare: Option<Arc<SpareBuffers>>,
}

type SpareBuffers = BufferPool<MAX_SPARE, MAX_READ>;

/// A frame's memory, which returns to the read buffer's pool when dropped.
struct LentBuffer {
    bytes: Vec<u8>,
    spare: Weak<SpareBuffers>,
}

impl ReadBuffer {
    pub(crate) fn new() -> Self {
        Self { bytes: Vec::new(), start: 0, read_len: MIN_READ, chunk: BytesMut::new(), spare: None }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start == self.bytes.len()
    }

    /// Discards all bytes that have not been taken.
    pub(crate) fn clear(&mut self) {
        self.start = self.bytes.len();
    }

    /// Releases the memory of an empty buffer, when little traffic is expected.
    pub(crate) fn shrink(&mut self) {
        self.spare = None;
        if self.is_empty() {
            (self.bytes, self.start, self.read_len) = (Vec::new(), 0, MIN_READ);
        }
    }

    /// Reads once and returns the number of bytes, which is 0 at the end of the stream. The caller must have
    /// taken every whole frame, unless fewer than [`MIN_READ`] bytes are buffered.
    ///
    /// Cancel safe: bytes that were read are in the buffer.
    pub(crate) async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<usize> {
        let room = self.prepare_read();
        let read = stream.read_buf(&mut (&mut self.bytes).limit(room)).await?;
        // A read that fills the memory doubles the next one; a read that uses less than a quarter halves it.
        if read >= room {
            self.read_len = (2 * self.read_len).min(MAX_READ);
        } else if read < self.read_len / 4 {
            self.read_len = (self.read_len / 2).max(MIN_READ);
        }
        Ok(read)
    }

    /// Takes and decodes the next frame. Returns `None` until it has arrived in full.
    ///
    /// # Errors
    ///
    /// The bytes are not a valid frame. The stream cannot be read any further.
    #[inline]
    pub(crate) fn next(&mut self, limits: &FrameLimits) -> Result<Option<Command>, FrameError> {
        decode(self, limits, Self::take)
    }

    #[inline]
    fn take(&mut self, len: usize) -> Bytes {
        let end = self.start + len;
        let frame = &self.bytes[self.start..end];
        let frame = if len <= MAX_SHARED {
            copy_to_chunk(&mut self.chunk, frame)
        } else if len <= MAX_COPIED || 2 * len < self.bytes.capacity() {
            Bytes::copy_from_slice(frame)
        } else {
            return self.take_buffer(end);
        };
        self.start = end;
        frame
    }

    /// Hands the buffer's allocation to the frame that fills it. Any bytes after the frame are copied to a
    /// new buffer, sized for the next read so that they need not be moved again.
    fn take_buffer(&mut self, end: usize) -> Bytes {
        let rest = &self.bytes[end..];
        let spare = (self.bytes.capacity() == MAX_READ).then(|| &*self.spare.get_or_insert_default());
        let mut next = spare.map(|spare| spare.take()).unwrap_or_default();
        next.clear();
        if !rest.is_empty() {
            next.reserve_exact(self.read_len.max(rest.len()));
            next.extend_from_slice(rest);
        }
        let mut bytes = mem::replace(&mut self.bytes, next);
        bytes.truncate(end);
        let bytes = match spare {
            Some(spare) => Bytes::from_owner(LentBuffer { bytes, spare: Arc::downgrade(spare) }),
            None => Bytes::from(bytes),
        };
        bytes.slice(mem::take(&mut self.start)..)
    }

    /// Returns how many bytes to read.
    #[inline]
    fn prepare_read(&mut self) -> usize {
        if self.is_empty() {
            self.bytes.clear();
            self.start = 0;
            if self.bytes.capacity() < self.read_len {
                self.bytes.reserve_exact(self.read_len);
            }
            self.bytes.capacity()
        } else {
            self.grow_for_frame()
        }
    }

    /// Makes space for the rest of a frame that has arrived in part. Returns how many bytes to read.
    fn grow_for_frame(&mut self) -> usize {
        self.bytes.drain(..mem::take(&mut self.start));
        let arrived = self.bytes.len();
        let capacity = self.bytes.capacity();
        let frame_len = announced_len(&self.bytes).unwrap_or_default();
        let wanted = if frame_len <= MAX_READ {
            frame_len.max(self.read_len)
        } else if capacity - arrived < MIN_READ {
            // No memory is reserved for an announced length alone: the buffer doubles with the bytes that
            // arrive, starting at `MAX_READ`.
            frame_len.min((2 * arrived).max(MAX_READ))
        } else {
            capacity
        };
        if wanted > capacity {
            self.bytes.reserve_exact(wanted - arrived);
        }
        // A large frame takes the memory with it, so whatever is read beyond it has to be copied.
        let end = if frame_len < MAX_READ / 2 { usize::MAX } else { frame_len.saturating_add(READ_AHEAD) };
        self.bytes.capacity().min(end) - arrived
    }
}

impl AsRef<[u8]> for LentBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for LentBuffer {
    fn drop(&mut self) {
        if let Some(spare) = self.spare.upgrade() {
            spare.put(mem::take(&mut self.bytes));
        }
    }
}

impl AsRef<[u8]> for ReadBuffer {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}

impl fmt::Debug for ReadBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bytes, start, .. } = self;
        f.debug_struct("ReadBuffer").field("len", &(bytes.len() - start)).finish_non_exhaustive()
    }
}

/// Copies `frame` to the rest of `chunk`, or to a new chunk.
#[inline]
fn copy_to_chunk(chunk: &mut BytesMut, frame: &[u8]) -> Bytes {
    if chunk.capacity() < frame.len() {
        *chunk = BytesMut::with_capacity(CHUNK_LEN);
    }
    chunk.extend_from_slice(frame);
    chunk.split().freeze()
}

/// The limits of the memory for one read. A larger frame may need more.
pub(crate) const MIN_READ: usize = 8 << 10;
const MAX_READ: usize = 64 << 10;
/// How far a read goes beyond a large frame. It shows the length of the next one, or that the socket is
/// empty.
const READ_AHEAD: usize = 256;
/// The most buffers that are kept for later reads.
const MAX_SPARE: usize = 16;
/// Frames up to this length are always copied out of the buffer.
const MAX_COPIED: usize = 4 << 10;
/// Frames up to this length share a chunk.
const MAX_SHARED: usize = 256;
/// The length of a chunk in bytes.
const CHUNK_LEN: usize = 2 << 10;

#[cfg(test)]
mod tests;
