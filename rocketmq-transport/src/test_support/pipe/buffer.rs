//! The bytes in flight in one direction of a pipe.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    task::{Context, Poll, Waker},
};

use tokio::io::ReadBuf;

use crate::core::sync::Mutex;

/// The behaviour of a write after the pipe has accepted the allowed number of bytes.
///
/// Requires the `test-support` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtLimit {
    /// The write waits.
    Wait,
    /// The write fails with this error kind.
    Fail(io::ErrorKind),
    /// The write panics.
    Panic,
}

/// One direction of a pipe, shared by both ends.
#[derive(Debug)]
pub(super) struct PipeBuffer(Mutex<BufferState>);

#[derive(Debug)]
struct BufferState {
    bytes: VecDeque<u8>,
    capacity: usize,
    /// The number of bytes that writes may still add; `u64::MAX` for no limit.
    allowance: u64,
    at_limit: AtLimit,
    accepted: u64,
    flush_held: bool,
    closed: Option<PipeClose>,
    reader: Option<Waker>,
    writer: Option<Waker>,
    flusher: Option<Waker>,
}

/// How a direction was closed.
#[derive(Clone, Copy, Debug)]
pub(super) enum PipeClose {
    /// The bytes in flight can still be read.
    EndOfStream,
    /// Reads and writes fail.
    Reset(io::ErrorKind),
}

impl PipeBuffer {
    pub(super) fn new(capacity: usize) -> Self {
        Self(Mutex::new(BufferState {
            bytes: VecDeque::new(),
            capacity,
            allowance: u64::MAX,
            at_limit: AtLimit::Wait,
            accepted: 0,
            flush_held: false,
            closed: None,
            reader: None,
            writer: None,
            flusher: None,
        }))
    }

    pub(super) fn accepted(&self) -> u64 {
        self.0.lock().accepted
    }

    pub(super) fn accept_only(&self, bytes: u64, at_limit: AtLimit) {
        let mut state = self.0.lock();
        (state.allowance, state.at_limit) = (bytes, at_limit);
        let writer = state.writer.take();
        drop(state);
        wake(writer);
    }

    pub(super) fn hold_flush(&self) {
        self.0.lock().flush_held = true;
    }

    pub(super) fn release_flush(&self) {
        let mut state = self.0.lock();
        state.flush_held = false;
        let flusher = state.flusher.take();
        drop(state);
        wake(flusher);
    }

    /// A reset also applies after an end of stream, and is final.
    pub(super) fn close(&self, close: PipeClose) {
        let mut state = self.0.lock();
        if !matches!(state.closed, Some(PipeClose::Reset(_))) {
            state.closed = Some(close);
        }
        let woken = [state.reader.take(), state.writer.take(), state.flusher.take()];
        drop(state);
        woken.into_iter().for_each(wake);
    }

    pub(super) fn poll_read(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if let Some(PipeClose::Reset(kind)) = state.closed {
            return Poll::Ready(Err(kind.into()));
        }
        if state.bytes.is_empty() && state.closed.is_none() && buffer.remaining() > 0 {
            state.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        let read = buffer.remaining().min(state.bytes.len());
        let (front, back) = state.bytes.as_slices();
        let from_front = read.min(front.len());
        buffer.put_slice(&front[..from_front]);
        buffer.put_slice(&back[..read - from_front]);
        state.bytes.drain(..read);
        let writer = state.writer.take();
        drop(state);
        wake(writer);
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll_write(
        &self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.lock();
        match state.closed {
            None => {}
            Some(PipeClose::EndOfStream) => return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
            Some(PipeClose::Reset(kind)) => return Poll::Ready(Err(kind.into())),
        }
        if slices.iter().all(|slice| slice.is_empty()) {
            return Poll::Ready(Ok(0));
        }
        if state.allowance == 0 {
            match state.at_limit {
                AtLimit::Wait => {}
                AtLimit::Fail(kind) => return Poll::Ready(Err(kind.into())),
                AtLimit::Panic => {
                    drop(state);
                    panic!("the pipe was told to panic");
                }
            }
        }
        let accepted = state.accept(slices);
        if accepted == 0 {
            state.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let reader = state.reader.take();
        drop(state);
        wake(reader);
        Poll::Ready(Ok(accepted))
    }

    pub(super) fn poll_flush(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if state.flush_held && state.closed.is_none() {
            state.flusher = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl BufferState {
    /// Adds bytes of `slices` as capacity and allowance permit, and returns their number.
    fn accept(&mut self, slices: &[IoSlice<'_>]) -> usize {
        let allowed = usize::try_from(self.allowance).unwrap_or(usize::MAX);
        let mut room = (self.capacity - self.bytes.len()).min(allowed);
        let mut accepted = 0;
        for slice in slices {
            let taken = slice.len().min(room);
            self.bytes.extend(&slice[..taken]);
            room -= taken;
            accepted += taken;
        }
        self.accepted += accepted as u64;
        if self.allowance != u64::MAX {
            self.allowance -= accepted as u64;
        }
        accepted
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}
