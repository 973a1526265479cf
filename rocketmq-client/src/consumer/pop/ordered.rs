//! The way of an ordered queue's messages from one response to the receivers.
//!
//! A broker delivers nothing more of the queue until each message of its last response is acked or visible again, and then continues at the
//! first one without an ack. So the messages of a response can follow each other without waiting for their acks to be confirmed: after a lost
//! ack or a crash, they come again in their order.

use std::{collections::VecDeque, mem, sync::atomic::Ordering::Relaxed, time::Duration};

use tokio::time::{Instant, timeout};

use super::{
    buffer::Leased,
    lease::{LeasedRecord, Outcome},
    poll::Poller,
    progress::SourceProgress,
};
use crate::{
    consumer::{long_poll::MAX_BATCH, window::Prefetch},
    runtime::sync::Mutex,
};

/// The last response for an ordered queue. Its drop returns the messages that still wait.
pub(super) struct OrderedQueue<'a> {
    poller: &'a Poller,
    progress: &'a Mutex<SourceProgress>,
    /// The records that the broker waits for.
    unsettled: Vec<LeasedRecord>,
    /// Those of them that are in the buffer, or with a receiver.
    offered: Vec<LeasedRecord>,
    /// The messages behind those.
    waiting: VecDeque<Leased>,
    arrived: Instant,
    /// How many messages the application is expected to take in [`PREFETCH_TIME`].
    pace: usize,
}

impl<'a> OrderedQueue<'a> {
    pub(super) fn new(poller: &'a Poller, progress: &'a Mutex<SourceProgress>) -> Self {
        Self {
            poller,
            progress,
            unsettled: Vec::new(),
            offered: Vec::new(),
            waiting: VecDeque::new(),
            arrived: Instant::now(),
            pace: 1,
        }
    }

    /// Whether the broker will deliver nothing, unless the offsets were reset.
    pub(super) const fn is_blocked(&self) -> bool {
        !self.unsettled.is_empty()
    }

    /// For how many messages the next request should reserve room.
    pub(super) fn demand(&self) -> usize {
        match self.poller.settings.common.prefetch {
            Prefetch::Fixed => self.receiver_messages().max(self.paced_messages()),
            Prefetch::Adaptive => self.receiver_messages(),
        }
    }

    /// For how many messages it may ask whatever room it has. They wait here, and the queue's share of the bytes limits them.
    pub(super) fn prefetch(&self) -> usize {
        match self.poller.settings.common.prefetch {
            Prefetch::Fixed => 0,
            Prefetch::Adaptive => self.paced_messages(),
        }
    }

    /// The pace in whole batches, since the rest would make a short one.
    fn paced_messages(&self) -> usize {
        self.pace - self.pace % self.receiver_messages().min(self.pace)
    }

    fn receiver_messages(&self) -> usize {
        self.poller.settings.ordered_messages.load(Relaxed).clamp(1, MAX_BATCH)
    }

    /// Keeps the messages of a response, and puts the first ones into the buffer.
    pub(super) fn take_in(&mut self, messages: Vec<Leased>) {
        self.unsettled = messages.iter().map(|leased| leased.lease.record.clone()).collect();
        self.waiting = messages.into();
        self.arrived = Instant::now();
        self.offer();
    }

    /// Puts as many records into the buffer as a receiver takes.
    fn offer(&mut self) {
        let wanted = self.receiver_messages();
        let mut messages = Vec::with_capacity(wanted);
        while let Some(next) = self.waiting.front() {
            // The messages of one record stay together, because it is settled as a whole.
            if self.offered.last() != Some(&next.lease.record) {
                if messages.len() >= wanted {
                    break;
                }
                self.offered.push(next.lease.record.clone());
            }
            messages.extend(self.waiting.pop_front());
        }
        self.show_progress(messages.first().map(|first| first.message.header.queue_offset()));
        if wanted > 1 {
            messages[0].following = messages.split_off(1);
        }
        self.poller.release(self.poller.window.update(|buffer| buffer.push(messages)));
    }

    /// Hands out the rest of the response, and waits until the next request may be made.
    ///
    /// While a failed message waits at the broker, that is now and then: a reset of the offsets only applies at a request.
    pub(super) async fn until_next_request(&mut self) {
        self.offer_in_turn().await;
        let is_with_broker = |record: &LeasedRecord| {
            !record.is_valid(Instant::now()) || matches!(record.outcome().1, Outcome::Retry(_))
        };
        while let Some(record) = self.unsettled.last() {
            if timeout(RESET_CHECK, record.ended()).await.is_ok() {
                self.unsettled.pop();
            } else if self.unsettled.iter().all(is_with_broker) {
                return;
            }
        }
        self.show_progress(None);
    }

    fn show_progress(&self, first_unfinished: Option<i64>) {
        let mut progress = self.progress.lock();
        progress.first_unfinished = first_unfinished;
        progress.waiting = self.waiting.len();
    }

    async fn offer_in_turn(&mut self) {
        while let Some(record) = self.offered.pop() {
            if !record.is_passed().await {
                // The broker counts an attempt for each message that two responses in a row have. So the next one has only this message.
                self.pace = 1;
                self.offered.clear();
                return self.poller.release(mem::take(&mut self.waiting));
            }
            if !self.offered.is_empty() {
                continue;
            }
            if self.waiting.is_empty() {
                let pace =
                    self.unsettled.len() as f64 * PREFETCH_TIME.div_duration_f64(self.arrived.elapsed());
                self.pace = (pace.ceil() as usize).clamp(1, MAX_BATCH);
                // The queue stands still until the broker has these acks.
                self.poller.settler.acks.flush_now(record.broker());
            } else {
                self.offer();
            }
        }
    }
}

impl Drop for OrderedQueue<'_> {
    fn drop(&mut self) {
        self.poller.release(mem::take(&mut self.waiting));
    }
}

/// A response should be processed in this time, which is a fifth of the shortest invisible time.
const PREFETCH_TIME: Duration = Duration::from_secs(1);
/// How often the queue is asked while it waits for a retry.
const RESET_CHECK: Duration = Duration::from_secs(3);
