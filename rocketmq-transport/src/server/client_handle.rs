//! Requests that a server sends to its clients.

use std::sync::{
    Arc,
    atomic::{AtomicI32, Ordering::Relaxed},
};

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::config::ServerConfig;
use crate::codec::{
    EncodeOptions, FrameLimits,
    command::{Opaque, Request},
};

/// Sends requests to one client of a server. [`Handler::connected`](crate::Handler::connected) receives it. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ClientHandle {
    frames: mpsc::Sender<Vec<u8>>,
    /// A counter without other memory that depends on it, hence `Relaxed`.
    next_opaque: Arc<AtomicI32>,
    options: EncodeOptions,
    limits: FrameLimits,
    end_of_stream: CancellationToken,
}

impl ClientHandle {
    /// A handle, and the receiver of its frames.
    pub(super) fn new(
        config: &ServerConfig,
        end_of_stream: CancellationToken,
    ) -> (Self, mpsc::Receiver<Vec<u8>>) {
        let (frames, queue) = mpsc::channel(MAX_QUEUED);
        let options = EncodeOptions { version: config.version, ..EncodeOptions::default() };
        (Self { frames, next_opaque: Arc::default(), options, limits: config.limits, end_of_stream }, queue)
    }

    /// Waits until the client has closed its side of the connection, or the connection has ended. A handler that holds a request can stop
    /// waiting then.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn closed(&self) {
        self.end_of_stream.run_until_cancelled(self.frames.closed()).await;
    }

    /// Queues `request` as a one-way request, without waiting for the socket.
    ///
    /// Returns false if it is not sent, because the connection has ended, 64 requests are queued already, or the request exceeds
    /// the limits of a frame. True only means that it is queued: a connection that is lost loses it.
    pub fn notify(&self, request: &Request<'_>) -> bool {
        let opaque = Opaque(self.next_opaque.fetch_add(1, Relaxed));
        let frame = request.encode_oneway(opaque, self.options, &self.limits);
        frame.is_ok_and(|frame| self.frames.try_send(frame).is_ok())
    }
}

/// Maximum queued requests per client.
const MAX_QUEUED: usize = 64;
