//! A stream in memory that controls which bytes are sent, and which are reported.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The write count that the stream reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReportedBytes {
    /// The number of bytes that were sent.
    Exactly,
    /// Fewer bytes than were sent. All offered bytes are sent at once, as by a layer that encrypts or
    /// buffers.
    Fewer,
}

/// How the stream is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The peer closes both directions. Its bytes can still be read; writes fail.
    Closed,
    /// The peer ends its own direction and continues to read. The reader of the transport is woken before the
    /// writer.
    HalfClosed,
    /// The same, but the writer is woken first.
    HalfClosedWriterFirst,
    /// The peer ends its own direction and stops reading.
    HalfClosedAndStalled,
    /// Reads fail after the bytes of the peer were read. Writes fail.
    Reset,
    /// Writes fail. The bytes of the peer can be read, but the reader is not woken yet, and the stream has no
    /// end.
    WritesReset,
}

impl Cut {
    /// The cuts that a transport notices although it has nothing to write.
    pub(crate) const NOTICED_BY_READS: [Self; 5] = [
        Self::Closed,
        Self::HalfClosed,
        Self::HalfClosedWriterFirst,
        Self::HalfClosedAndStalled,
        Self::Reset,
    ];
}

/// The slices that a write gets: all, as for sockets, or the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Slices {
    All,
    First,
}

/// The end of the transport.
#[derive(Debug)]
pub(crate) struct ControlledStream(Arc<Mutex<State>>);

/// The end of the peer.
#[derive(Clone, Debug)]
pub(crate) struct PeerStream(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    reports: ReportedBytes,
    slices: Slices,
    /// The number of bytes that are still reported as accepted.
    allowance: usize,
    /// The bytes that were sent, and how many of them were reported.
    sent: Vec<u8>,
    reported: usize,
    incoming: VecDeque<u8>,
    /// Whether the next read waits although there are bytes.
    delay_reads: bool,
    /// The state of reads after all bytes were read, and that of writes.
    reads: StreamEnd,
    writes: StreamEnd,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamEnd {
    Open,
    Closed,
    Reset,
}

/// A stream that reports at most `allowance` bytes as accepted.
pub(crate) fn stream(
    reports: ReportedBytes,
    slices: Slices,
    allowance: usize,
) -> (ControlledStream, PeerStream) {
    let state = Arc::new(Mutex::new(State {
        reports,
        slices,
        allowance,
        sent: Vec::new(),
        reported: 0,
        incoming: VecDeque::new(),
        delay_reads: false,
        reads: StreamEnd::Open,
        writes: StreamEnd::Open,
        reader: None,
        writer: None,
    }));
    (ControlledStream(Arc::clone(&state)), PeerStream(state))
}

impl PeerStream {
    /// All bytes that the peer has received.
    pub(crate) fn received(&self) -> Vec<u8> {
        lock(&self.0).sent.clone()
    }

    /// Sends `bytes`.
    pub(crate) fn send(&self, bytes: &[u8]) {
        let mut state = lock(&self.0);
        state.incoming.extend(bytes);
        let reader = state.reader.take();
        drop(state);
        reader.into_iter().for_each(Waker::wake);
    }

    /// Sends `bytes` and cuts the stream.
    pub(crate) fn send_and_cut(&self, bytes: &[u8], cut: Cut) {
        let mut state = lock(&self.0);
        state.incoming.extend(bytes);
        match cut {
            Cut::Closed => (state.reads, state.writes) = (StreamEnd::Closed, StreamEnd::Closed),
            Cut::HalfClosed | Cut::HalfClosedWriterFirst => {
                state.reads = StreamEnd::Closed;
                state.allowance = usize::MAX;
            }
            Cut::HalfClosedAndStalled => state.reads = StreamEnd::Closed,
            Cut::Reset => (state.reads, state.writes) = (StreamEnd::Reset, StreamEnd::Reset),
            Cut::WritesReset => (state.writes, state.delay_reads) = (StreamEnd::Reset, true),
        }
        let (reader, writer) = (state.reader.take(), state.writer.take());
        drop(state);
        let woken = match cut {
            Cut::Closed | Cut::HalfClosed | Cut::Reset => [reader, writer],
            Cut::HalfClosedWriterFirst => [writer, reader],
            Cut::HalfClosedAndStalled => [reader, None],
            Cut::WritesReset => [writer, None],
        };
        woken.into_iter().flatten().for_each(Waker::wake);
    }
}

impl AsyncRead for ControlledStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = lock(&self.0);
        if std::mem::take(&mut state.delay_reads) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if state.incoming.is_empty() {
            return match state.reads {
                StreamEnd::Open => {
                    state.reader = Some(cx.waker().clone());
                    Poll::Pending
                }
                StreamEnd::Closed => Poll::Ready(Ok(())),
                StreamEnd::Reset => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            };
        }
        let read = buffer.remaining().min(state.incoming.len());
        let bytes: Vec<_> = state.incoming.drain(..read).collect();
        buffer.put_slice(&bytes);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ControlledStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = lock(&self.0);
        match state.writes {
            StreamEnd::Open => {}
            StreamEnd::Closed => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            StreamEnd::Reset => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
        let offered: Vec<u8> = slices.iter().flat_map(|slice| slice.iter().copied()).collect();
        let accepted = offered.len().min(state.allowance);
        match state.reports {
            ReportedBytes::Exactly => state.sent.extend(&offered[..accepted]),
            ReportedBytes::Fewer => {
                assert!(
                    offered.len() <= 16 << 10,
                    "more than 16 KiB offered to a stream whose write count is not exact"
                );
                let ahead = state.sent.len() - state.reported;
                assert_eq!(
                    state.sent[state.reported..],
                    offered[..ahead],
                    "bytes that were sent and not reported are offered first"
                );
                state.sent.extend(&offered[ahead..]);
            }
        }
        if accepted == 0 {
            state.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        state.allowance -= accepted;
        state.reported += accepted;
        Poll::Ready(Ok(accepted))
    }

    fn is_write_vectored(&self) -> bool {
        lock(&self.0).slices == Slices::All
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
