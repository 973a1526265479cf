//! How the queues of a consumer divide its buffer. A queue's part of the capacity is its *quota*.
//!
//! The capacity is `max_buffered` messages and `max_buffered_bytes` bytes. A queue is not pulled while it has
//! filled its quota. This module only calculates sizes: the buffer enforces the quotas, and `flow::window`
//! enforces the capacity, by reserving room for each request.
//!
//! Each queue can always fill an equal quota, so a stuck queue does not block the others. While the buffer is
//! less than half full, queues with a *backlog*, that is, unread messages at their broker, may borrow more.
//! One busy queue among many idle queues therefore still gets full responses.
//!
//! Limits that the application has not set grow in two cases:
//!
//! - An ordered consumer's batch comes from one queue, so each quota has to fit two batches
//!   ([`Quotas::min_capacity()`]).
//! - Each queue with a backlog gets room for one response, so that the queues need not take turns
//!   ([`Quotas::backlog_capacity()`]).

use crate::consumer::{
    flow::window::{Prefetch, Size},
    long_poll::MAX_BATCH,
};

#[derive(Clone, Copy, Debug)]
pub(super) struct Quotas {
    /// The configured capacity.
    limits: Size,
    /// `Fixed` if the application has set the message limit, which then never grows.
    prefetch: Prefetch,
    /// How far batches may raise the byte limit.
    max_grown_bytes: usize,
    queues: usize,
    /// The number of messages in two ordered batches. Zero without such batches.
    batch_messages: usize,
    /// The size of the largest message so far.
    message_bytes: usize,
    /// The capacity that all queues together need for their batches, which may exceed `limits`.
    min_capacity: Size,
    /// The quota that every queue is guaranteed.
    pub(super) equal: Size,
    /// The total buffered by all queues.
    buffered: Size,
    /// The number of queues that have a backlog at their broker.
    backlogs: usize,
    /// The sum of `Usage::pulled_bytes` over those queues.
    backlog_bytes: usize,
}

/// One queue's use of the buffer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) buffered: Size,
    pub(super) has_backlog: bool,
    /// The average size of a message in the queue's last response.
    pub(super) pulled_bytes: usize,
}

impl Usage {
    const fn backlog_bytes(self) -> usize {
        if self.has_backlog { self.pulled_bytes } else { 0 }
    }
}

impl Quotas {
    pub(super) fn new(limits: Size, prefetch: Prefetch, max_grown_bytes: usize) -> Self {
        Self {
            limits,
            prefetch,
            max_grown_bytes,
            queues: 1,
            batch_messages: 0,
            message_bytes: 0,
            min_capacity: Size::default(),
            equal: limits,
            buffered: Size::default(),
            backlogs: 0,
            backlog_bytes: 0,
        }
    }

    /// Recalculates the equal quota, and the capacity that batches need, for this number of `queues`.
    pub(super) fn divide_among(&mut self, queues: usize) {
        self.queues = queues;
        let for_batches = self.batch_messages * queues;
        let messages = match self.prefetch {
            Prefetch::Adaptive => for_batches,
            Prefetch::Fixed => for_batches.min(self.limits.messages),
        };
        let bytes = messages.saturating_mul(self.message_bytes).min(self.max_grown_bytes);
        self.min_capacity = Size { messages, bytes };
        let part = |limit: usize| (limit / queues.max(1)).max(1);
        self.equal = Size {
            messages: part(self.limits.messages.max(messages)),
            bytes: part(self.limits.bytes.max(bytes)),
        };
    }

    pub(super) fn has_grown_for(&self, batch_size: usize) -> bool {
        self.batch_messages >= two_batches(batch_size)
    }

    /// Raises each queue's quota to two batches, so that one batch is ready while the next is being pulled.
    pub(super) fn grow_for(&mut self, batch_size: usize) {
        self.batch_messages = self.batch_messages.max(two_batches(batch_size));
        self.divide_among(self.queues);
    }

    /// Sizes the batches for messages of `bytes`, unless they are already sized for larger ones.
    pub(super) fn fit_message(&mut self, bytes: usize) {
        if bytes > self.message_bytes {
            self.message_bytes = bytes;
            self.divide_among(self.queues);
        }
    }

    pub(super) const fn min_capacity(&self) -> Size {
        self.min_capacity
    }

    /// The number of messages that the buffer should have room for: one full response for each queue with a
    /// backlog, plus the `speculative` messages that long polls of idle queues have reserved. It is capped at
    /// what fits into the byte limit, and is zero if the application has set the message limit.
    ///
    /// The cap is needed because a request reserves bytes by the size of the previous response. A backlog
    /// begins with the small response to a long poll, so its first requests reserve too little.
    pub(super) fn backlog_capacity(&self, speculative: usize) -> usize {
        if self.prefetch == Prefetch::Fixed {
            return 0;
        }
        let fitting = self.backlogs.saturating_mul(self.limits.bytes / self.backlog_bytes.max(1));
        fitting.min(self.backlogs * MAX_BATCH + speculative)
    }

    /// Records a change in one queue's usage.
    pub(super) fn record(&mut self, before: Usage, after: Usage) {
        self.buffered = self.buffered.add(after.buffered).sub(before.buffered);
        self.backlogs = self.backlogs + usize::from(after.has_backlog) - usize::from(before.has_backlog);
        self.backlog_bytes = self.backlog_bytes + after.backlog_bytes() - before.backlog_bytes();
    }

    /// The current quota of a queue with this `usage`, including what it may borrow.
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
    batch_size.saturating_mul(2).min(MAX_GROWN_QUOTA)
}

/// The largest quota, in messages, that batching can cause. The cap is needed because an application that
/// limits its batches only by time may request any batch size.
const MAX_GROWN_QUOTA: usize = 2_048;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_that_get_stuck_one_after_the_other_borrow_at_most_half_of_the_buffer() {
        let mut quotas = Quotas::new(Size { messages: 2_048, bytes: 16 << 20 }, Prefetch::Adaptive, 64 << 20);
        quotas.divide_among(256);
        assert_eq!(quotas.of(Usage::default()).messages, 8);
        let filled = Vec::from_iter((0..256).map(|_| {
            let empty = Usage { has_backlog: true, ..Usage::default() };
            quotas.record(Usage::default(), empty);
            let buffered = quotas.of(empty);
            quotas.record(empty, Usage { buffered, ..empty });
            buffered.messages
        }));
        assert_eq!([filled[0], filled[1], filled[255]], [512, 170, 8]);
        assert!(quotas.buffered.messages <= 3_072 && quotas.buffered.bytes <= 24 << 20, "{quotas:?}");
    }
}
