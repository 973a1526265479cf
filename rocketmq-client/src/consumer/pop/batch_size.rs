//! The number of messages to request, so that the response fits into a frame.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use rocketmq_transport::{CloseCause, FrameError, TransportError, TransportErrorKind};

use crate::{consumer::flow::window::LONGEST_MESSAGE, message::stored::RecordSlices};

/// Estimates how many messages to request, from the size of earlier messages.
///
/// A broker combines messages from all queues into one response, with no size limit. The bulk connection
/// tolerates a large response after a jump in message size, unless the application has lowered
/// `max_frame_bytes`. In that case an oversized response closes the connection, as would every retry of the
/// same request.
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

    /// Returns how many messages to request for a response of at most `bytes`. At least 1.
    pub(super) fn messages(&self, bytes: usize) -> usize {
        self.messages.load(Relaxed).min(bytes / self.longest.load(Relaxed)).max(1)
    }

    /// Adapts the number to the body of a response: as many of its longest messages as fit into half of a
    /// frame, and at most twice as many as before.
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

/// The size of the first request. By default, messages can be up to 4 MiB and frames up to 16 MiB, so three
/// messages always fit.
const FIRST: usize = 3;
