//! The frames that the writer offers to the socket, and which of them the socket has accepted.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use tokio::time::Instant;

use crate::core::request::{Frame, RequestRecord};

/// The frames held by the writer: partly written frames first, then those offered in the current poll.
#[derive(Default)]
pub(super) struct Batch(pub(super) VecDeque<BatchEntry>);

/// A frame held by the writer.
pub(super) struct BatchEntry {
    pub(super) record: Arc<RequestRecord>,
    pub(super) frame: Frame,
    /// The number of bytes accepted.
    pub(super) accepted: usize,
    /// When a byte of it first counted as accepted; `None` while it is only offered.
    pub(super) started: Option<Instant>,
}

impl BatchEntry {
    fn remaining(&self) -> usize {
        self.frame.len() - self.accepted
    }

    /// Returns up to `room` unwritten bytes of the head and body, and subtracts their length from `room`.
    #[inline]
    fn rest(&self, room: &mut usize) -> [&[u8]; 2] {
        let Frame { head, body, .. } = &self.frame;
        let rest = [
            head.get(self.accepted..).unwrap_or_default(),
            body.get(self.accepted.saturating_sub(head.len())..).unwrap_or_default(),
        ];
        rest.map(|part| {
            let part = &part[..part.len().min(*room)];
            *room -= part.len();
            part
        })
    }
}

impl Batch {
    /// The number of bytes of started frames that are still to be accepted.
    pub(super) fn remaining(&self) -> usize {
        self.0.iter().map(BatchEntry::remaining).sum()
    }

    /// The number of frames that count as started after the socket took `touched` more bytes.
    pub(super) fn count_started(&self, mut touched: usize) -> usize {
        let is_reached = |entry: &&BatchEntry| {
            let is_reached = entry.started.is_some() || touched > 0;
            touched = touched.saturating_sub(entry.remaining());
            is_reached
        };
        self.0.iter().take_while(is_reached).count()
    }

    /// Assigns `accepted` bytes to the frames. Returns the number of complete frames.
    pub(super) fn accept(&mut self, mut accepted: usize) -> usize {
        for (complete, entry) in self.0.iter_mut().enumerate() {
            let taken = accepted.min(entry.remaining());
            accepted -= taken;
            entry.accepted += taken;
            if entry.remaining() > 0 {
                return complete;
            }
        }
        self.0.len()
    }

    /// Lays out at most `max_bytes` of the frames as pieces for one write. Small parts are copied together
    /// into `staging`; large bodies, and the rest of a started frame, stay in place, so that they are not
    /// copied again for a socket that takes little at a time. If no pieces are returned, `staging` contains
    /// the whole write.
    pub(super) fn layout<'a>(&'a self, staging: &mut Vec<u8>, max_bytes: usize) -> Vec<Piece<'a>> {
        let mut pieces = Vec::new();
        let mut room = max_bytes;
        let mut staged = 0;
        staging.clear();
        let mut entries = self.0.iter();
        if self.0.front().is_some_and(|front| front.started.is_some()) {
            let parts = entries.next().map(|started| started.rest(&mut room)).into_iter().flatten();
            pieces.extend(parts.filter(|part| !part.is_empty()).map(Piece::InPlace));
        }
        for entry in entries {
            // A frame takes at most two pieces, and one is reserved for what is staged last.
            if room == 0 || pieces.len() + 2 >= MAX_PIECES {
                break;
            }
            let [head, body] = entry.rest(&mut room);
            staging.extend_from_slice(head);
            if body.len() <= MAX_STAGED_BODY {
                staging.extend_from_slice(body);
                continue;
            }
            if staging.len() > staged {
                pieces.push(Piece::Staged(staged..staging.len()));
                staged = staging.len();
            }
            pieces.push(Piece::InPlace(body));
        }
        if !pieces.is_empty() && staging.len() > staged {
            pieces.push(Piece::Staged(staged..staging.len()));
        }
        pieces
    }
}

/// One slice of a write.
pub(super) enum Piece<'a> {
    Staged(Range<usize>),
    InPlace(&'a [u8]),
}

/// The largest body that is copied into the staging buffer. A larger one gets a slice of its own.
const MAX_STAGED_BODY: usize = 4 << 10;
/// The maximum number of slices in one write.
const MAX_PIECES: usize = 256;
