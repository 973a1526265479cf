//! An in-memory pipe that can be made to accept an exact number of bytes.

mod buffer;

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub use self::buffer::AtLimit;
use self::buffer::{PipeBuffer, PipeClose};
use crate::fault::Abort;

/// One end of an in-memory pipe.
///
/// Requires the `test-support` feature.
///
/// Each direction holds a bounded number of bytes. Dropping an end closes both directions: the other end
/// reads the remaining bytes, then the end of the stream, and its writes fail.
#[derive(Debug)]
pub struct PipeEnd {
    incoming: Arc<PipeBuffer>,
    parts: Arc<PipeBuffer>,
}

impl PipeEnd {
    /// Creates both ends of a pipe that buffers `bytes` in each direction.
    ///
    /// # Panics
    ///
    /// If `bytes` is zero.
    #[must_use]
    pub fn pair(bytes: usize) -> (Self, Self) {
        assert!(bytes > 0, "a pipe holds at least one byte");
        let one = Arc::new(PipeBuffer::new(bytes));
        let other = Arc::new(PipeBuffer::new(bytes));
        let near = Self { incoming: Arc::clone(&one), parts: Arc::clone(&other) };
        (near, Self { incoming: other, parts: one })
    }

    /// The number of bytes accepted from the other end, read or not.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        self.incoming.accepted()
    }

    /// Accepts up to `bytes` more from the other end, as the capacity allows. `at_limit` applies to writes
    /// after that.
    pub fn accept_only(&self, bytes: u64, at_limit: AtLimit) {
        self.incoming.accept_only(bytes, at_limit);
    }

    /// Accepts bytes without a limit other than the capacity, as a new pipe does.
    pub fn accept_all(&self) {
        self.accept_only(u64::MAX, AtLimit::Wait);
    }

    /// Makes flushes of the other end wait until [`release_flush`](Self::release_flush).
    pub fn hold_flush(&self) {
        self.incoming.hold_flush();
    }

    /// Completes the waiting flush of the other end, and no longer delays new ones.
    pub fn release_flush(&self) {
        self.incoming.release_flush();
    }

    /// Resets both directions: reads and writes of the other end fail with `kind`, and bytes in flight are
    /// lost.
    pub fn reset(self, kind: io::ErrorKind) {
        for direction in [&self.incoming, &self.parts] {
            direction.close(PipeClose::Reset(kind));
        }
    }
}

impl AsyncRead for PipeEnd {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.incoming.poll_read(context, buffer)
    }
}

impl AsyncWrite for PipeEnd {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.parts.poll_write(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.parts.poll_write(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.parts.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.parts.close(PipeClose::EndOfStream);
        Poll::Ready(Ok(()))
    }
}

impl Abort for PipeEnd {
    fn abort(self) {
        self.reset(io::ErrorKind::ConnectionReset);
    }
}

impl Drop for PipeEnd {
    fn drop(&mut self) {
        self.incoming.close(PipeClose::EndOfStream);
        self.parts.close(PipeClose::EndOfStream);
    }
}

#[cfg(test)]
mod tests;
