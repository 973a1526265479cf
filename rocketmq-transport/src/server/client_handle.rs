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

/// Sends requests to one client of a server. [`Handler::connected`](crate::Handler::connected) receives it.
/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct ClientHandle {
    frames: mpsc::Sender<Vec<u8>>,
    /// The counter synchronises no other memory, hence `Relaxed`.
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

    /// Waits until the client has shut down its write side or the connection has closed. A handler that holds
    /// a long poll can use this to stop waiting.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn closed(&self) {
        self.end_of_stream.run_until_cancelled(self.frames.closed()).await;
    }

    /// Queues `request` as a one-way request, without waiting for the socket.
    ///
    /// Returns `false` if the connection has closed, 64 requests are already queued, or the request exceeds
    /// the frame limits. `true` means only that the request was queued; it is lost if the connection fails.
    pub fn notify(&self, request: &Request<'_>) -> bool {
        let opaque = Opaque(self.next_opaque.fetch_add(1, Relaxed));
        let frame = request.encode_oneway(opaque, self.options, &self.limits);
        frame.is_ok_and(|frame| self.frames.try_send(frame).is_ok())
    }
}

/// Maximum queued requests per client.
const MAX_QUEUED: usize = 64;
