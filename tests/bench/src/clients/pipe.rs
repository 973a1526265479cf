//! The connection of the raw clients: a table from opaque to oneshot channel, a writer that collects a batch,
//! and a reader that completes all responses of a read together.
//!
//! Callers append their frames to a shared buffer, which the writer exchanges for an empty one. This is
//! faster than any channel. If no other request is in flight, the caller writes to the socket itself and
//! wakes no other thread.

use std::{
    io::{ErrorKind, IoSlice},
    mem,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::{Bytes, BytesMut};
use slab::Slab;
use tokio::{
    io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, tcp::OwnedWriteHalf},
    sync::{Notify, oneshot},
    task,
};

use crate::{
    Result,
    counting::counted,
    wire::{FIRST_OPAQUE, read},
};

/// A connection with responses of type `R`.
pub(crate) struct Pipe<R> {
    /// The socket, if callers may write to it: in plain text.
    socket: Option<OwnedWriteHalf>,
    state: Mutex<PipeState<R>>,
    /// Wakes the writer when it has nothing to write.
    filled: Notify,
}

struct PipeState<R> {
    waiters: Slab<oneshot::Sender<R>>,
    batch: Batch,
    /// Whether the writer waits for [`Pipe::filled`].
    idle: bool,
}

/// Frames to be written, in order. Large bodies are not copied.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    /// The large bodies, each with its place in `bytes`.
    bodies: Vec<(usize, Bytes)>,
}

impl<R: Send + 'static> Pipe<R> {
    /// Connects and starts the writer and the reader, which gets a response and its opaque from each frame
    /// with `read`.
    pub(crate) async fn connect(
        server: SocketAddr,
        read: impl FnMut(Bytes) -> Result<(u32, R)> + Send + 'static,
    ) -> Result<Arc<Self>> {
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        let (reading, writing) = stream.into_split();
        let pipe = Self::new(Some(writing));
        task::spawn(Arc::clone(&pipe).read_all(reading, read));
        task::spawn(Arc::clone(&pipe).write_all());
        Ok(pipe)
    }

    /// The same over another stream.
    pub(crate) fn over(
        stream: impl AsyncRead + AsyncWrite + Send + 'static,
        read: impl FnMut(Bytes) -> Result<(u32, R)> + Send + 'static,
    ) -> Arc<Self> {
        let (reading, writing) = io::split(stream);
        let pipe = Self::new(None);
        task::spawn(Arc::clone(&pipe).read_all(reading, read));
        task::spawn(Arc::clone(&pipe).write_all_to(writing));
        pipe
    }

    fn new(socket: Option<OwnedWriteHalf>) -> Arc<Self> {
        let state = PipeState { waiters: Slab::new(), batch: Batch::default(), idle: false };
        Arc::new(Self { socket, state: Mutex::new(state), filled: Notify::new() })
    }

    /// Queues a frame. `write_head` appends the bytes before the body, with the given opaque.
    pub(crate) fn send(
        &self,
        write_head: impl FnOnce(&mut Vec<u8>, u32),
        body: &Bytes,
    ) -> (u32, oneshot::Receiver<R>) {
        let (waiter, response) = oneshot::channel();
        let mut state = self.state();
        let opaque = FIRST_OPAQUE + state.waiters.insert(waiter) as u32;
        write_head(&mut state.batch.bytes, opaque);
        state.batch.push_body(body);
        let is_written = state.idle
            && state.waiters.len() == 1
            && self.socket.as_ref().is_some_and(|socket| state.batch.try_write(socket));
        if !is_written && mem::take(&mut state.idle) {
            drop(state);
            self.filled.notify_one();
        }
        (opaque, response)
    }

    /// Removes a request whose caller no longer waits.
    pub(crate) fn forget(&self, opaque: u32) {
        self.state().waiters.try_remove((opaque - FIRST_OPAQUE) as usize);
    }

    fn state(&self) -> MutexGuard<'_, PipeState<R>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn write_all(self: Arc<Self>) -> Result<()> {
        let socket = self.socket.as_ref().ok_or("no socket")?;
        let mut batch = Batch::default();
        loop {
            self.next_batch(&mut batch).await;
            batch.write_to(socket).await?;
        }
    }

    async fn write_all_to(self: Arc<Self>, mut stream: impl AsyncWrite + Unpin) -> Result<()> {
        let mut batch = Batch::default();
        loop {
            self.next_batch(&mut batch).await;
            let mut start = 0;
            for (at, body) in batch.bodies.drain(..) {
                stream.write_all(&batch.bytes[start..at]).await?;
                stream.write_all(&body).await?;
                start = at;
            }
            stream.write_all(&batch.bytes[start..]).await?;
            stream.flush().await?;
            batch.bytes.clear();
        }
    }

    /// Waits for frames, and exchanges them for the empty `batch`.
    async fn next_batch(&self, batch: &mut Batch) {
        loop {
            // All callers that are ready to run add their frames first.
            task::yield_now().await;
            {
                let mut state = self.state();
                mem::swap(&mut state.batch, batch);
                state.idle = batch.bytes.is_empty();
            }
            if !batch.bytes.is_empty() {
                return;
            }
            self.filled.notified().await;
        }
    }

    async fn read_all(
        self: Arc<Self>,
        mut socket: impl AsyncRead + Unpin,
        mut read: impl FnMut(Bytes) -> Result<(u32, R)>,
    ) -> Result<()> {
        let mut input = BytesMut::with_capacity(CHUNK);
        let (mut responses, mut completed) = (Vec::new(), Vec::new());
        loop {
            input.reserve(CHUNK);
            if socket.read_buf(&mut input).await? == 0 {
                // The callers that still wait get an error when their senders are dropped.
                self.state().waiters.clear();
                return Ok(());
            }
            while let Some(len) = read::frame_len(&input) {
                responses.push(read(input.split_to(len).freeze())?);
            }
            {
                let mut state = self.state();
                completed.extend(responses.drain(..).filter_map(|(opaque, response)| {
                    let key = opaque.wrapping_sub(FIRST_OPAQUE) as usize;
                    Some((state.waiters.try_remove(key)?, response))
                }));
            }
            for (waiter, response) in completed.drain(..) {
                // It fails if the caller no longer waits.
                _ = waiter.send(response);
            }
        }
    }
}

impl Batch {
    fn push_body(&mut self, body: &Bytes) {
        if body.len() < UNCOPIED {
            self.bytes.extend_from_slice(body);
        } else {
            self.bodies.push((self.bytes.len(), body.clone()));
        }
    }

    /// Writes the bytes that the socket accepts at once. Returns whether the batch is empty then.
    fn try_write(&mut self, socket: &OwnedWriteHalf) -> bool {
        if !self.bodies.is_empty() {
            return false;
        }
        // After an error, the writer gets the same one.
        let written = counted(socket.try_write(&self.bytes)).unwrap_or(0);
        self.bytes.drain(..written);
        self.bytes.is_empty()
    }

    /// Writes everything, and leaves the batch empty.
    async fn write_to(&mut self, socket: &OwnedWriteHalf) -> Result<()> {
        let mut slices = Vec::with_capacity(2 * self.bodies.len() + 1);
        let mut start = 0;
        for (at, body) in &self.bodies {
            slices.extend([IoSlice::new(&self.bytes[start..*at]), IoSlice::new(body)]);
            start = *at;
        }
        slices.push(IoSlice::new(&self.bytes[start..]));
        let mut rest = &mut slices[..];
        // Removes empty slices at the start, so that the loop ends when everything is written.
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            match counted(socket.try_write_vectored(&rest[..rest.len().min(MAX_SLICES)])) {
                Ok(written) => IoSlice::advance_slices(&mut rest, written),
                Err(error) if error.kind() == ErrorKind::WouldBlock => socket.writable().await?,
                Err(error) => return Err(error.into()),
            }
        }
        self.bytes.clear();
        self.bodies.clear();
        Ok(())
    }
}

/// Bytes to read at once.
const CHUNK: usize = 64 << 10;
/// Bodies of at least this size are not copied.
const UNCOPIED: usize = 4 << 10;
/// Maximum slices per system call.
const MAX_SLICES: usize = 1_024;
