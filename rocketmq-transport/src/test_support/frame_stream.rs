//! A stream that is read in frames, with counts of what was read.

use std::{future::poll_fn, io, pin::Pin, task::Poll};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use super::timing::with_time_limit;
use crate::codec::{Command, FrameLimits, decode_frame};

/// One end of a connection, and the bytes read from it that are not part of a returned frame yet.
pub(super) struct FrameStream<S> {
    pub(super) io: S,
    buffer: BytesMut,
    /// Whole frames returned.
    pub(super) frames: u64,
    /// Bytes read.
    pub(super) bytes: u64,
}

/// The result of polling a stream for bytes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Readable {
    Nothing,
    Bytes,
    EndOfStream,
}

impl<S: AsyncRead + Unpin> FrameStream<S> {
    pub(super) fn new(io: S) -> Self {
        Self { io, buffer: BytesMut::new(), frames: 0, bytes: 0 }
    }

    /// The next frame, if the buffer has all of it.
    pub(super) fn buffered_frame(&mut self) -> Option<Command> {
        let frame =
            decode_frame(&mut self.buffer, &FrameLimits::default()).expect("the transport sends frames");
        self.frames += u64::from(frame.is_some());
        frame
    }

    /// The number of bytes in the buffer.
    pub(super) fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Removes `bytes` bytes from the front of the buffer, which must contain at least that many.
    pub(super) fn take(&mut self, bytes: usize) -> Bytes {
        self.buffer.split_to(bytes).freeze()
    }

    /// Waits for up to [`MAX_FILL_BYTES`] bytes, and returns their number: 0 at the end of the stream.
    pub(super) async fn fill(&mut self) -> usize {
        self.fill_up_to(MAX_FILL_BYTES).await
    }

    /// Waits for up to `limit` bytes, and returns their number: 0 at the end of the stream.
    pub(super) async fn fill_up_to(&mut self, limit: usize) -> usize {
        let mut limited = (&mut self.io).take(limit as u64);
        let read = with_time_limit("bytes of the transport", limited.read_buf(&mut self.buffer)).await;
        let read = match read {
            // A TLS stream ended without `close_notify`.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
            read => read.expect("the peer's end of the stream reads"),
        };
        self.bytes += read as u64;
        read
    }

    /// Polls the stream once. A byte that it reads stays in the buffer.
    pub(super) async fn readable(&mut self) -> Readable {
        if !self.buffer.is_empty() {
            return Readable::Bytes;
        }
        let mut byte = [0];
        let mut read = ReadBuf::new(&mut byte);
        let polled = poll_fn(|cx| Poll::Ready(Pin::new(&mut self.io).poll_read(cx, &mut read))).await;
        self.buffer.extend_from_slice(read.filled());
        self.bytes += read.filled().len() as u64;
        match polled {
            Poll::Pending => Readable::Nothing,
            Poll::Ready(_) if read.filled().is_empty() => Readable::EndOfStream,
            Poll::Ready(_) => Readable::Bytes,
        }
    }
}

/// Maximum bytes per read.
const MAX_FILL_BYTES: usize = 64 << 10;
