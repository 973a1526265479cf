//! The server's side of one client connection.

use std::{
    collections::HashMap,
    future, io, mem,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::{
    io::AsyncWriteExt,
    sync::mpsc,
    task::{Id, JoinError, JoinSet},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    client_handle::ClientHandle,
    config::{ResponseEncoding, ServerConfig},
    output_buffer::{OutputBuffer, failure},
    responder::{Responder, Responses},
    shared::ServerShared,
};
use crate::{
    codec::{
        Command, EncodeOptions, FrameError,
        command::{HeaderEncoding, Opaque, Response},
    },
    core::{
        deadline::RequestDeadline,
        failure::{CloseCause, RetireReason},
    },
    io::{
        read_buffer::{MIN_READ, ReadBuffer},
        stream::{ReadHalf, Stream, WriteHalf},
    },
    runtime::panic::{UserCode, catch},
};

/// Serves one client over `stream`, without a listening socket.
pub(crate) async fn serve_stream(
    stream: Stream,
    remote: SocketAddr,
    responder: Arc<impl Responder>,
    config: ServerConfig,
) -> CloseCause {
    let shared = ServerShared::new(responder, config);
    ServerConnection::new(shared, remote).run(stream, CancellationToken::new()).await
}

/// The server's side of one client connection.
///
/// A single task reads requests, starts their tasks and writes the responses. It stops reading while too many
/// requests are in flight or too many bytes wait for the socket, which applies backpressure to the client.
pub(super) struct ServerConnection<R: Responder> {
    input: ReadBuffer,
    /// The tasks of the requests in flight.
    requests: JoinSet<Responses>,
    /// The responses that are due: requests in flight that are not one-way.
    due: HashMap<Id, DueResponse>,
    output: OutputBuffer,
    drain: Option<Drain>,
    end_of_stream: CancellationToken,
    /// The last field, because fields are dropped in order and the requests must end first.
    open: OpenConnection<R>,
}

/// A response that is due, with the values that it copies from its request.
struct DueResponse {
    opaque: Opaque,
    encoding: HeaderEncoding,
}

/// The connection reads no more requests. Those in flight may continue until `deadline`.
struct Drain {
    cause: CloseCause,
    deadline: RequestDeadline,
}

/// The result of a request's task.
type RequestResult = Result<(Id, Responses), JoinError>;

impl<R: Responder> ServerConnection<R> {
    pub(super) fn new(shared: ServerShared<R>, remote: SocketAddr) -> Self {
        Self {
            input: ReadBuffer::new(),
            requests: JoinSet::new(),
            due: HashMap::new(),
            output: OutputBuffer::default(),
            drain: None,
            end_of_stream: CancellationToken::new(),
            open: OpenConnection::new(shared, remote),
        }
    }

    /// Serves the client until it closes the connection or is idle for too long, the stream fails, or `stop`
    /// is cancelled.
    pub(super) async fn run(mut self, stream: Stream, stop: CancellationToken) -> CloseCause {
        let (mut read, mut write) = stream.into_halves();
        let (client, notifications) = ClientHandle::new(&self.open.shared.config, self.end_of_stream.clone());
        self.open.call_handler(|responder, remote| responder.connected(remote, client));
        let cause = match self.exchange(&mut read, &mut write, notifications, &stop).await {
            Ok(Drain { cause, deadline }) => {
                tokio::select! {
                    biased;
                    // All responses are written, so an error here loses none.
                    _ = write.shutdown() => {}
                    () = reached(deadline) => {}
                }
                cause
            }
            Err(cause) => cause,
        };
        self.log_end(&cause);
        drop((read, write));
        self.requests.shutdown().await;
        cause
    }

    /// Reads, handles and writes until the connection is drained, or fails. `notifications` are the frames of
    /// the client's [`ClientHandle`].
    async fn exchange(
        &mut self,
        read: &mut ReadHalf,
        write: &mut WriteHalf,
        mut notifications: mpsc::Receiver<Vec<u8>>,
        stop: &CancellationToken,
    ) -> Result<Drain, CloseCause> {
        let mut is_quiet = false;
        let mut stalled_since = None;
        loop {
            let has_capacity = self.start_requests().map_err(CloseCause::Malformed)?;
            let has_left = self.end_of_stream.is_cancelled();
            if has_left && has_capacity && self.drain.is_none() {
                // All requests have started. An earlier drain would drop those in the read buffer.
                self.start_drain(CloseCause::EndOfStream);
            }
            // Only a read reveals a disconnect, so fill the read buffer even if no request can start.
            let wants_input = has_capacity || self.input.as_ref().len() < MIN_READ;
            let is_idle = self.requests.is_empty() && !self.output.is_pending();
            let now = Instant::now();
            if let Some(drain) = self.drain.take_if(|drain| is_idle || drain.deadline.is_expired(now)) {
                return Ok(drain);
            }
            let max_idle = self.open.shared.config.max_idle;
            let write_deadline = if self.output.is_pending() {
                RequestDeadline::from(*stalled_since.get_or_insert(now), max_idle)
            } else {
                RequestDeadline::never()
            };
            let was_quiet = mem::take(&mut is_quiet);
            let deadline = match &self.drain {
                Some(drain) => drain.deadline,
                // A request in flight keeps the connection open, unless the client has left.
                None if self.output.is_pending() || (!is_idle && !has_left) => RequestDeadline::never(),
                // The idle timeout runs in two parts: `QUIET`, after which memory is released, and then the
                // rest. Any other event restarts it.
                None if was_quiet => RequestDeadline::from(now, max_idle.saturating_sub(QUIET)),
                None => RequestDeadline::from(now, max_idle.min(QUIET)),
            };
            tokio::select! {
                read = self.input.fill(read), if wants_input && !has_left && self.drain.is_none() => {
                    if read.map_err(lost)? == 0 {
                        self.end_of_stream.cancel();
                    }
                }
                Some(result) = self.requests.join_next_with_id(), if !self.output.is_full() => {
                    self.respond_to_ended(result);
                }
                Some(frame) = notifications.recv(), if !self.output.is_full() => self.output.push_raw(&frame),
                written = self.output.write(write), if self.output.is_pending() => {
                    written.map_err(lost)?;
                    stalled_since = None;
                }
                () = reached(write_deadline) => return Err(CloseCause::WriteStalled { limit: max_idle }),
                () = stop.cancelled(), if self.drain.is_none() => {
                    self.input.clear();
                    self.start_drain(CloseCause::Closed);
                }
                () = reached(deadline) => match &self.drain {
                    Some(_) => {}
                    None if was_quiet && has_left => self.start_drain(CloseCause::EndOfStream),
                    None if was_quiet => self.start_drain(CloseCause::Retired(RetireReason::Idle)),
                    None => {
                        self.shrink();
                        is_quiet = true;
                    }
                },
            }
        }
    }

    /// Starts the complete requests in the read buffer, as the limits allow. Returns whether there is
    /// capacity for more.
    fn start_requests(&mut self) -> Result<bool, FrameError> {
        let config = self.open.shared.config;
        while self.requests.len() < config.max_in_flight.get() && !self.output.is_full() {
            let Some(command) = self.input.next(&config.limits)? else { return Ok(true) };
            if command.is_response() {
                self.open.shared.counters.ignored.fetch_add(1, Relaxed);
                let code = command.code().0;
                let opaque = command.opaque().0;
                tracing::debug!(remote = %self.open.remote, code, opaque, "ignored a response to no request");
            } else {
                self.start(command);
            }
        }
        Ok(false)
    }

    fn start(&mut self, request: Command) {
        let due = DueResponse { opaque: request.opaque(), encoding: request.encoding() };
        let expects_response = !request.is_oneway();
        let responder = Arc::clone(&self.open.shared.responder);
        let remote = self.open.remote;
        let prepared = responder.prepare(&request, remote);
        let task = self.requests.spawn(async move { responder.respond(request, remote, prepared).await });
        if expects_response {
            self.due.insert(task.id(), due);
        }
    }

    /// Adds the responses of `first`, and of all other requests that have ended, to the output.
    fn respond_to_ended(&mut self, first: RequestResult) {
        let mut next = Some(first);
        while let Some(result) = next {
            self.respond(result);
            next = if self.output.is_full() { None } else { self.requests.try_join_next_with_id() };
        }
    }

    fn respond(&mut self, result: RequestResult) {
        match result {
            Ok((id, responses)) => {
                if let Some(due) = self.due.remove(&id) {
                    self.push(&responses, due);
                }
            }
            Err(panicked) => {
                let due = self.due.remove(&panicked.id());
                // The panic message may contain user data, so leave it to the panic hook.
                let opaque = due.as_ref().map(|due| due.opaque.0);
                tracing::error!(
                    event = "server_handler_panicked", remote = %self.open.remote, opaque,
                    "the server's request handler panicked"
                );
                if let Some(due) = due {
                    self.push_response(&failure("the handler panicked".into()), &due);
                }
            }
        }
    }

    fn push(&mut self, responses: &Responses, due: DueResponse) {
        self.output.push_raw(&responses.raw);
        let due = DueResponse { opaque: responses.opaque.unwrap_or(due.opaque), ..due };
        for response in responses.response.iter().cycle().take(responses.copies) {
            self.push_response(response, &due);
        }
    }

    fn push_response(&mut self, response: &Response, due: &DueResponse) {
        let config = &self.open.shared.config;
        let encoding = match config.response_encoding {
            ResponseEncoding::Json => HeaderEncoding::Json,
            ResponseEncoding::AsRequest => due.encoding,
        };
        let options = EncodeOptions { encoding, version: config.version };
        if let Err(error) = self.output.push(response, due.opaque, options, &config.limits) {
            let opaque = due.opaque.0;
            tracing::error!(
                event = "server_response_too_large", remote = %self.open.remote, opaque, %error,
                "a response exceeds the server's frame limits; it was not sent"
            );
        }
    }

    /// Releases the memory of a burst.
    fn shrink(&mut self) {
        self.input.shrink();
        self.output = OutputBuffer::default();
        self.due.shrink_to_fit();
    }

    fn start_drain(&mut self, cause: CloseCause) {
        let deadline = RequestDeadline::after(self.open.shared.config.max_drain);
        self.drain = Some(Drain { cause, deadline });
    }

    fn log_end(&self, cause: &CloseCause) {
        let remote = self.open.remote;
        if let CloseCause::Malformed(error) = cause {
            tracing::warn!(
                event = "server_frame_malformed", %remote, %error,
                "the server received a malformed frame and closed the connection"
            );
        } else {
            tracing::debug!(%remote, %cause, "connection ended");
        }
    }
}

/// Counts a connection as open. Dropping it calls [`Responder::disconnected`], however the connection ends.
struct OpenConnection<R: Responder> {
    shared: ServerShared<R>,
    remote: SocketAddr,
}

impl<R: Responder> OpenConnection<R> {
    fn new(shared: ServerShared<R>, remote: SocketAddr) -> Self {
        shared.counters.open.fetch_add(1, Relaxed);
        Self { shared, remote }
    }

    /// Notifies the handler that the connection opened or closed. A panic is logged.
    fn call_handler(&self, call: impl FnOnce(&R, SocketAddr)) {
        let remote = self.remote;
        if catch(UserCode::Handler, || call(&self.shared.responder, remote)).is_err() {
            tracing::error!(
                event = "server_connection_hook_panicked", %remote,
                "the server's handler panicked when a connection opened or closed"
            );
        }
    }
}

impl<R: Responder> Drop for OpenConnection<R> {
    fn drop(&mut self) {
        self.call_handler(R::disconnected);
        self.shared.counters.open.fetch_sub(1, Relaxed);
    }
}

/// How long a connection is idle before its memory is released.
const QUIET: Duration = Duration::from_millis(500);

async fn reached(deadline: RequestDeadline) {
    match deadline.at() {
        Some(instant) => sleep_until(instant).await,
        None => future::pending().await,
    }
}

fn lost(error: io::Error) -> CloseCause {
    CloseCause::Io(Arc::new(error))
}
