//! The number of messages to request, so that the response fits into a frame.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use rocketmq_transport::{CloseCause, FrameError, TransportError, TransportErrorKind};

use crate::{consumer::flow::window::LONGEST_MESSAGE, message::stored::RecordSlices};

/// The maximum number of messages in a request, by the length of earlier messages.
///
/// A broker adds messages of all queues to a response and does not limit its length. The connection for messages accepts a long response after a jump in
/// size, unless the application has lowered `max_frame_bytes`. Then a response that is longer than a frame ends that connection, and so does the
/// response to the same request later.
#[derive(Debug)]
pub(super) struct BatchSize {
    /// `Relaxed`, because it is an estimate and guards nothing.
    messages: AtomicUsize,
    /// The length of the longest message in the last response. `Relaxed` for the same reason.
    longest: AtomicUsize,
    max_frame_bytes: usize,
}

impl BatchSize {
    pub(super) const fn new(max_frame_bytes: usize) -> Self {
        Self {
            messages: AtomicUsize::new(FIRST),
            longest: AtomicUsize::new(LONGEST_MESSAGE),
            max_frame_bytes,
        }
    }

    /// The number for a response that should have no more than `bytes`. At least 1.
    pub(super) fn messages(&self, bytes: usize) -> usize {
        self.messages.load(Relaxed).min(bytes / self.longest.load(Relaxed)).max(1)
    }

    /// Adapts the number to the body of a response: as many of its longest messages as fit into half of a frame, and at most twice as many as
    /// before.
    pub(super) fn adapt(&self, body: &Bytes) {
        let records = RecordSlices::new(body.clone()).map_while(Result::ok);
        if let Some(longest) = records.map(|record| record.len()).max() {
            let fitting = self.max_frame_bytes / 2 / longest;
            self.messages.store(fitting.clamp(1, 2 * self.messages.load(Relaxed)), Relaxed);
            self.longest.store(longest, Relaxed);
        }
    }

    /// Reduces the number if a response was longer than a frame.
    pub(super) fn reduce(&self, error: &TransportError) {
        if let TransportErrorKind::ConnectionLost(CloseCause::Malformed(FrameError::TooLong { .. })) =
            error.kind()
        {
            self.messages.store(if self.messages.load(Relaxed) > FIRST { FIRST } else { 1 }, Relaxed);
        }
    }
}

/// By default, brokers accept messages of up to 4 MiB, and a frame has up to 16 MiB.
const FIRST: usize = 3;
