//! How the queues of a consumer divide its buffer.
//!
//! Each queue can always fill an equal share, so a stuck queue does not block the others. While the buffer is
//! less than half full, queues with a backlog may borrow more, so that one hot queue among many idle queues
//! still gets full responses.

use crate::consumer::flow::window::Size;

#[derive(Clone, Copy, Debug)]
pub(super) struct Shares {
    limits: Size,
    queues: usize,
    /// The number of messages that each queue may buffer for its batches, even if that exceeds `limits`.
    min_messages: usize,
    /// The share that every queue is guaranteed.
    pub(super) equal: Size,
    /// The total buffered by all queues.
    buffered: Size,
    /// The number of queues that have a backlog at their broker.
    backlogs: usize,
}

/// One queue's use of the buffer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) buffered: Size,
    pub(super) has_backlog: bool,
}

impl Shares {
    pub(super) fn new(limits: Size) -> Self {
        Self { limits, queues: 1, min_messages: 0, equal: limits, buffered: Size::default(), backlogs: 0 }
    }

    pub(super) fn divide_among(&mut self, queues: usize) {
        let part = |limit: usize| (limit / queues.max(1)).max(1);
        let messages = part(self.limits.messages).max(self.min_messages);
        self.queues = queues;
        self.equal = Size { messages, bytes: part(self.limits.bytes) };
    }

    pub(super) fn has_grown_for(&self, batch_size: usize) -> bool {
        self.min_messages >= two_batches(batch_size)
    }

    /// Raises each queue's share to two batches, so that one batch is ready while the next is being pulled.
    pub(super) fn grow_for(&mut self, batch_size: usize) {
        self.min_messages = self.min_messages.max(two_batches(batch_size));
        self.divide_among(self.queues);
    }

    /// The number of messages that all queues together may buffer for their batches.
    pub(super) const fn min_capacity(&self) -> usize {
        self.min_messages * self.queues
    }

    /// Records a change in one queue's usage.
    pub(super) fn record(&mut self, before: Usage, after: Usage) {
        self.buffered = self.buffered.add(after.buffered).sub(before.buffered);
        self.backlogs = self.backlogs + usize::from(after.has_backlog) - usize::from(before.has_backlog);
    }

    /// The current share of a queue with this `usage`, including what it may borrow.
    pub(super) fn of(&self, usage: Usage) -> Size {
        if !usage.has_backlog {
            return self.equal;
        }
        let others = self.buffered.sub(usage.buffered);
        // Leave one extra part for the next queue that develops a backlog, because this queue may get stuck.
        let part = |limit: usize, taken| (limit / 2).saturating_sub(taken) / (self.backlogs + 1);
        Size {
            messages: self.equal.messages.max(part(self.limits.messages, others.messages)),
            bytes: self.equal.bytes.max(part(self.limits.bytes, others.bytes)),
        }
    }
}

fn two_batches(batch_size: usize) -> usize {
    batch_size.saturating_mul(2).min(MAX_GROWN_SHARE)
}

/// The largest share, in messages, that batching can cause. The cap is needed because an application that
/// limits its batches only by time may request any batch size.
const MAX_GROWN_SHARE: usize = 2_048;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_that_get_stuck_one_after_the_other_borrow_at_most_half_of_the_buffer() {
        let mut shares = Shares::new(Size { messages: 2_048, bytes: 16 << 20 });
        shares.divide_among(256);
        assert_eq!(shares.of(Usage::default()).messages, 8);
        let filled = Vec::from_iter((0..256).map(|_| {
            let empty = Usage { buffered: Size::default(), has_backlog: true };
            shares.record(Usage::default(), empty);
            let buffered = shares.of(empty);
            shares.record(empty, Usage { buffered, ..empty });
            buffered.messages
        }));
        assert_eq!([filled[0], filled[1], filled[255]], [512, 170, 8]);
        assert!(shares.buffered.messages <= 3_072 && shares.buffered.bytes <= 24 << 20, "{shares:?}");
    }
}
