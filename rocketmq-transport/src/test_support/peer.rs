//! A peer of a transport, controlled by a test.

use std::{fmt, io};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use super::{
    frame_stream::{FrameStream, Readable},
    pipe::{AtLimit, PipeEnd},
    responses::{encoded, encoded_success, success},
    timing::settle,
};
use crate::{
    codec::{
        Command, EncodeOptions, FrameLimits,
        command::{Code, Opaque, Request, Response},
    },
    io::peer::Peer,
};

/// The peer's end of a connection.
///
/// Requires the `test-support` feature.
///
/// The peer reads only during method calls, so a peer that is left alone behaves like a stalled server. The
/// frames and bytes that it counts are independent evidence of what the transport has sent. Dropping it
/// closes the connection in both directions; unread bytes are lost.
pub struct ScriptedPeer<S = PipeEnd> {
    name: Peer,
    stream: FrameStream<S>,
}

/// Everything that remained to be read before the end of a stream.
///
/// Requires the `test-support` feature.
#[derive(Debug)]
#[non_exhaustive]
pub struct Rest {
    /// The complete frames.
    pub frames: Vec<Command>,
    /// The bytes of an incomplete last frame; empty if there is none.
    pub torn: Bytes,
}

impl<S: AsyncRead + AsyncWrite + Unpin> ScriptedPeer<S> {
    /// Creates a peer on any stream, such as an accepted socket. `name` is the address that the transport
    /// dialled.
    pub fn at(name: Peer, stream: S) -> Self {
        Self { name, stream: FrameStream::new(stream) }
    }

    /// The peer that the transport has dialled.
    pub fn name(&self) -> &Peer {
        &self.name
    }

    /// The stream.
    pub fn stream(&self) -> &S {
        &self.stream.io
    }

    /// The number of complete frames read.
    pub fn frames_seen(&self) -> u64 {
        self.stream.frames
    }

    /// The number of bytes read.
    pub fn bytes_seen(&self) -> u64 {
        self.stream.bytes
    }

    /// Waits for the next frame.
    ///
    /// # Panics
    ///
    /// If the stream ends first, contains an invalid frame, or delivers nothing for ten minutes.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the bytes read so far are kept for the next call.
    pub async fn expect(&mut self) -> Command {
        loop {
            if let Some(frame) = self.stream.buffered_frame() {
                return frame;
            }
            let read = self.stream.fill().await;
            assert!(read > 0, "expected a frame, found the end after {} bytes", self.stream.bytes);
        }
    }

    /// Waits for the next frame, which must have `code`.
    ///
    /// # Panics
    ///
    /// Same as [`expect`](Self::expect), and if the frame has another code.
    ///
    /// # Cancel safety
    ///
    /// Same as [`expect`](Self::expect).
    pub async fn expect_code(&mut self, code: i32) -> Command {
        let frame = self.expect().await;
        assert_eq!(frame.code(), Code(code), "another request than expected: {frame:?}");
        frame
    }

    /// Reads all frames up to the end of the stream.
    ///
    /// # Panics
    ///
    /// If the stream fails or contains an invalid frame.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: frames that were read are lost.
    pub async fn rest(&mut self) -> Rest {
        let mut frames = Vec::new();
        loop {
            frames.extend(std::iter::from_fn(|| self.stream.buffered_frame()));
            if self.stream.fill().await == 0 {
                return Rest { frames, torn: self.stream.take(self.stream.buffered()) };
            }
        }
    }

    /// Reads the next `bytes` bytes, which need not be a frame. [`expect`](Self::expect) continues after
    /// them.
    ///
    /// # Panics
    ///
    /// If the stream ends first.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the bytes read so far are kept for the next call.
    pub async fn read_bytes(&mut self, bytes: usize) -> Bytes {
        while self.stream.buffered() < bytes {
            let missing = bytes - self.stream.buffered();
            let read = self.stream.fill_up_to(missing).await;
            assert!(read > 0, "expected {missing} more bytes, found the end");
        }
        self.stream.take(bytes)
    }

    /// Runs all tasks that can run, and checks that there is nothing to read.
    ///
    /// # Panics
    ///
    /// If there is a byte to read, or the stream has ended.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn expect_nothing(&mut self) {
        settle().await;
        let readable = self.stream.readable().await;
        assert_eq!(readable, Readable::Nothing, "expected nothing, seen so far: {}", self.stream.bytes);
    }

    /// Waits for the end of the stream.
    ///
    /// # Panics
    ///
    /// If there is a byte to read before it, or the stream fails.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn expect_end(&mut self) {
        let buffered = self.stream.buffered();
        let read = if buffered == 0 { self.stream.fill().await } else { buffered };
        assert_eq!(read, 0, "expected the end of the stream, found {read} bytes");
    }

    /// Responds to `request` with success and an empty body, in the encoding of the request.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: a part of the frame may have been sent.
    pub async fn respond(&mut self, request: &Command) {
        self.respond_with(request, success()).await;
    }

    /// Responds to `request` with `response`, in the encoding of the request.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: a part of the frame may have been sent.
    pub async fn respond_with(&mut self, request: &Command, response: Response) {
        let options = EncodeOptions { encoding: request.encoding(), version: 0 };
        self.send_raw(&encoded(&response, request.opaque(), options)).await;
    }

    /// Sends a response with `opaque`, success and an empty body, whether or not there was such a request.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: a part of the frame may have been sent.
    pub async fn respond_to(&mut self, opaque: Opaque) {
        self.send_raw(&encoded_success(opaque)).await;
    }

    /// Sends a request to the transport, without fields and body.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: a part of the frame may have been sent.
    pub async fn send_request(&mut self, code: i32, opaque: Opaque) {
        let request = Request { code: Code(code), header: &(), body: Bytes::new() };
        let frame = request.encode(opaque, EncodeOptions::default(), &FrameLimits::default());
        self.send_raw(&frame.expect("a request without fields fits")).await;
    }

    /// Sends `bytes`, which need not be a frame. Errors are ignored: the transport may have closed the
    /// connection.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: a part of the bytes may have been sent.
    pub async fn send_raw(&mut self, bytes: &[u8]) {
        let _ = self.stream.io.write_all(bytes).await;
        let _ = self.stream.io.flush().await;
    }

    /// Shuts down the peer's write side. The peer can still read.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn shut_write(&mut self) {
        let _ = self.stream.io.shutdown().await;
    }

    /// The underlying stream, for example to be served by a handler under a [fault script](crate::fault).
    /// Bytes that were read and not returned are lost.
    pub fn into_stream(self) -> S {
        self.stream.io
    }
}

impl ScriptedPeer<PipeEnd> {
    /// The number of bytes that the pipe has accepted from the transport, read or not.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        self.stream.io.accepted()
    }

    /// Accepts up to `bytes` more from the transport, as the capacity allows. `at_limit` applies to writes
    /// after that.
    pub fn accept_only(&self, bytes: u64, at_limit: AtLimit) {
        self.stream.io.accept_only(bytes, at_limit);
    }

    /// Accepts bytes without a limit other than the capacity.
    pub fn accept_all(&self) {
        self.stream.io.accept_all();
    }

    /// Makes the transport's flushes wait until [`release_flush`](Self::release_flush).
    pub fn hold_flush(&self) {
        self.stream.io.hold_flush();
    }

    /// Completes the transport's pending flush and stops delaying new ones.
    pub fn release_flush(&self) {
        self.stream.io.release_flush();
    }

    /// Resets the connection: the transport's reads and writes fail with `kind`, and bytes in flight are
    /// lost.
    pub fn reset(self, kind: io::ErrorKind) {
        self.stream.io.reset(kind);
    }
}

impl<S> fmt::Debug for ScriptedPeer<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScriptedPeer")
            .field("name", &self.name)
            .field("frames", &self.stream.frames)
            .field("bytes", &self.stream.bytes)
            .finish_non_exhaustive()
    }
}
