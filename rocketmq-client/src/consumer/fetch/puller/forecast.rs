//! Predicts a queue's next responses from earlier ones, for pipelining: how many offsets each will cover, and
//! how many pulls to keep in flight.

use tokio::time::Instant;

use crate::consumer::{
    fetch::buffer::Pulled,
    flow::depth::{Depth, Flight},
    long_poll::MAX_BATCH,
};

#[derive(Debug, Default)]
pub(super) struct Forecast {
    pub(super) depth: Depth,
    /// `None` while the offsets of later pulls cannot be predicted.
    pub(super) stride: Option<Stride>,
    /// The number of offsets that the last response covered.
    last_reach: i64,
}

/// The expected size of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stride {
    pub(super) messages: usize,
    /// The number of offsets covered. Exceeds `messages` if a filter skips messages.
    pub(super) offsets: i64,
    pub(super) bytes: usize,
}

/// The parameters of a pull that was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Asked {
    pub(super) offset: i64,
    pub(super) messages: usize,
    pub(super) flight: Flight,
}

impl Forecast {
    /// Records the round trip of a pull that completed at `now`, with `buffered` messages in the queue's
    /// buffer.
    pub(super) fn arrived(&mut self, asked: Asked, buffered: usize, now: Instant) {
        self.depth.end(asked.flight, buffered, self.stride.map_or(MAX_BATCH, |stride| stride.messages), now);
    }

    /// Updates the stride from a response of `bytes` bytes that is about to be buffered.
    pub(super) fn learn(&mut self, asked: Asked, pulled: &Pulled, bytes: usize) {
        self.depth.add_response();
        let messages = pulled.entries.len();
        let offsets = pulled.next_offset.saturating_sub(asked.offset);
        // A response cut short by the queue's end or by a small request does not reveal the broker's limits.
        let was_small = self.stride.is_some_and(|stride| asked.messages < stride.messages.min(messages + 1));
        if pulled.next_offset >= pulled.end || offsets <= 0 || was_small {
            return;
        }
        let is_steady = std::mem::replace(&mut self.last_reach, offsets) == offsets;
        self.stride = Some(if offsets <= messages as i64 {
            let offsets = offsets.min(MAX_STRIDE as i64);
            Stride { messages: offsets as usize, offsets, bytes }
        } else if is_steady && messages < asked.messages {
            // Few messages match the filter, so each response stops at the broker's scan limit.
            Stride { messages: asked.messages, offsets, bytes }
        } else {
            // The next response may cover fewer offsets. An overlap costs some bytes, but a gap costs a round
            // trip.
            Stride { messages: asked.messages, offsets: offsets - offsets / 4, bytes }
        });
    }
}

impl Stride {
    /// The number of offsets that a pull for `messages` messages is expected to cover.
    pub(super) fn offsets_of(self, messages: usize) -> i64 {
        (self.offsets.saturating_mul(messages.min(self.messages) as i64) / self.messages as i64).max(1)
    }

    /// A larger request that tests whether the broker now returns more, because messages are in its memory
    /// again or its limits were raised. Any extra messages overlap the next response.
    pub(super) fn probe(self) -> Self {
        let max = if self.bytes <= MAX_PROBED_BYTES { MAX_STRIDE } else { MAX_BATCH };
        let is_filtered = self.offsets > self.messages as i64;
        if is_filtered || self.messages >= max {
            return self;
        }
        Self { messages: (2 * self.messages).min(max), bytes: 2 * self.bytes, ..self }
    }
}

/// The most messages that a pipelined pull requests.
const MAX_STRIDE: usize = 256;
/// Responses larger than this gain nothing from more messages.
const MAX_PROBED_BYTES: usize = 64 << 10;
