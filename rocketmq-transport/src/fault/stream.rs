//! A stream that injects connection faults.

use std::{
    fmt, io,
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Sleep, sleep},
};

use super::definition::{ConnectionFault, Cut, Direction};

/// A stream that can be reset.
///
/// Requires the `fault-script` feature.
pub trait Abort: AsyncRead + AsyncWrite + Send + Unpin + 'static {
    /// Resets the stream: reads and writes at the other end fail, and bytes in flight are lost.
    fn abort(self);
}

impl Abort for TcpStream {
    fn abort(self) {
        // Without lingering, closing the socket sends RST. An error means that the socket is closed already.
        let _ = self.set_zero_linger();
    }
}

/// The server's end of a connection, which injects faults from a [`FaultScript`](super::FaultScript).
///
/// Requires the `fault-script` feature.
///
/// After a [`Cut`], written bytes are discarded. Received bytes are read or discarded, depending on the
/// `Cut`, up to the end of the stream.
pub struct FaultyStream<S> {
    /// `None` after a reset.
    io: Option<S>,
    state: StreamState,
    /// Nothing is read until then.
    delay: Option<Pin<Box<Sleep>>>,
    /// The number of bytes that may still be read.
    readable: u64,
    input: CutLimit,
    output: CutLimit,
    /// Woken at a cut.
    reader: Option<Waker>,
}

/// The state of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamState {
    Open,
    /// After [`Cut::Fin`]: the write direction is closing or closed, and received bytes are discarded.
    Discarding,
    /// After [`Cut::Half`]: the write direction is closing or closed, and received bytes are read.
    HalfClosed,
    /// After [`Cut::Rst`].
    Reset,
}

/// The number of bytes in one direction before a cut.
#[derive(Clone, Copy, Debug)]
struct CutLimit {
    /// `u64::MAX` for no cut.
    left: u64,
    how: Cut,
}

impl<S: Abort> FaultyStream<S> {
    pub(super) fn new(io: S, faults: Vec<ConnectionFault>) -> Self {
        let mut stream = Self {
            io: Some(io),
            state: StreamState::Open,
            delay: None,
            readable: u64::MAX,
            input: CutLimit::NONE,
            output: CutLimit::NONE,
            reader: None,
        };
        // In reverse, so that the first of two faults of the same kind applies.
        for fault in faults.into_iter().rev() {
            match fault {
                ConnectionFault::Slow(delay) => stream.delay = Some(Box::pin(sleep(delay))),
                ConnectionFault::StopReading { after } => stream.readable = after,
                ConnectionFault::Cut { direction: Direction::In, after, how } => {
                    stream.input = CutLimit { left: after, how };
                }
                ConnectionFault::Cut { direction: Direction::Out, after, how } => {
                    stream.output = CutLimit { left: after, how };
                }
                ConnectionFault::Refuse => {}
            }
        }
        stream
    }

    fn cut(&mut self, how: Cut, context: &mut Context<'_>) {
        self.state = match how {
            Cut::Fin => StreamState::Discarding,
            Cut::Half => StreamState::HalfClosed,
            Cut::Rst => StreamState::Reset,
        };
        if how == Cut::Rst {
            if let Some(io) = self.io.take() {
                io.abort();
            }
        } else {
            self.close_output(context);
        }
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    /// Closes the write direction. If the stream is not ready for that, the next call continues.
    fn close_output(&mut self, context: &mut Context<'_>) {
        if let Some(io) = &mut self.io {
            let _ = Pin::new(io).poll_shutdown(context);
        }
    }

    /// Reads at most `limit` bytes: none at the end of the stream.
    fn read_up_to(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        limit: u64,
    ) -> Poll<io::Result<()>> {
        let Some(io) = &mut self.io else { return Poll::Ready(Ok(())) };
        if limit >= buffer.remaining() as u64 {
            return Pin::new(io).poll_read(context, buffer);
        }
        let mut chunk = [0; CHUNK_BYTES];
        let len = usize::try_from(limit).map_or(CHUNK_BYTES, |limit| limit.min(CHUNK_BYTES));
        let mut chunk = ReadBuf::new(&mut chunk[..len]);
        ready!(Pin::new(io).poll_read(context, &mut chunk))?;
        buffer.put_slice(chunk.filled());
        Poll::Ready(Ok(()))
    }

    /// Discards received bytes up to the end of the stream.
    fn discard(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut chunk = [0; CHUNK_BYTES];
        loop {
            let mut chunk = ReadBuf::new(&mut chunk);
            let Some(io) = &mut self.io else { return Poll::Ready(Ok(())) };
            ready!(Pin::new(io).poll_read(context, &mut chunk))?;
            if chunk.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }

    fn poll_open_read(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.readable == 0 {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        let limit =
            if self.state == StreamState::Open { self.input.left.min(self.readable) } else { self.readable };
        ready!(self.read_up_to(context, buffer, limit))?;
        let read = (buffer.filled().len() - before) as u64;
        self.readable = subtract(self.readable, read);
        if self.state == StreamState::Open && read > 0 && self.input.is_reached_after(read) {
            self.cut(self.input.how, context);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: Abort> AsyncRead for FaultyStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        stream.reader = Some(context.waker().clone());
        if let Some(delay) = &mut stream.delay {
            ready!(delay.as_mut().poll(context));
            stream.delay = None;
        }
        if stream.state == StreamState::Open && stream.input.left == 0 {
            stream.cut(stream.input.how, context);
        }
        match stream.state {
            StreamState::Open => stream.poll_open_read(context, buffer),
            StreamState::HalfClosed => {
                stream.close_output(context);
                stream.poll_open_read(context, buffer)
            }
            StreamState::Discarding => {
                stream.close_output(context);
                stream.discard(context)
            }
            StreamState::Reset => Poll::Ready(Ok(())),
        }
    }
}

impl<S: Abort> AsyncWrite for FaultyStream<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        if stream.state == StreamState::Open && stream.output.left == 0 && !bytes.is_empty() {
            stream.cut(stream.output.how, context);
        }
        let Some(io) = stream.io.as_mut().filter(|_| stream.state == StreamState::Open) else {
            return Poll::Ready(Ok(bytes.len()));
        };
        let len = usize::try_from(stream.output.left).map_or(bytes.len(), |left| left.min(bytes.len()));
        let written = ready!(Pin::new(io).poll_write(context, &bytes[..len]))?;
        if written > 0 && stream.output.is_reached_after(written as u64) {
            stream.cut(stream.output.how, context);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        match &mut stream.io {
            Some(io) if stream.state == StreamState::Open => Pin::new(io).poll_flush(context),
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        match &mut stream.io {
            Some(io) => Pin::new(io).poll_shutdown(context),
            None => Poll::Ready(Ok(())),
        }
    }
}

impl<S> fmt::Debug for FaultyStream<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyStream").field("state", &self.state).finish_non_exhaustive()
    }
}

impl CutLimit {
    const NONE: Self = Self { left: u64::MAX, how: Cut::Fin };

    /// Counts `bytes`, and returns whether the connection is to be cut after them.
    fn is_reached_after(&mut self, bytes: u64) -> bool {
        self.left = subtract(self.left, bytes);
        self.left == 0
    }
}

/// Subtracts `bytes` from a limit, where `u64::MAX` means no limit.
fn subtract(left: u64, bytes: u64) -> u64 {
    if left == u64::MAX { left } else { left.saturating_sub(bytes) }
}

/// Maximum bytes per read that is limited or discarded.
const CHUNK_BYTES: usize = 4 << 10;
