//! The time for which a broker keeps messages from other consumers.

use std::{
    collections::BTreeSet,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use rocketmq_transport::Peer;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use super::{batch_message::BatchMessage, dead_letters::DeadLetter};
use crate::{
    consumer::handler::report::Counters, message::received::ReceivedMessage,
    protocol::consume::receipt_handle::ReceiptHandle,
};

/// One message of a [`LeasedRecord`]. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Lease {
    pub(super) record: Arc<LeasedRecord>,
    pub(super) queue_offset: i64,
    /// Set if the broker cannot deliver the record again, so that the message needs a copy unless it is acked.
    pub(super) in_batch: Option<Arc<BatchMessage<Outcome>>>,
}

/// A record that its broker keeps from other consumers.
///
/// It has one message, or several that were sent as a batch. Brokers know the record only. So its messages are settled together, with the last
/// one, and share their invisible time.
#[derive(Debug)]
pub(super) struct LeasedRecord {
    /// The address of the broker that has delivered the record.
    pub(super) peer: Peer,
    state: Mutex<LeaseState>,
    /// Held while the invisible time is extended, because that replaces the handle.
    pub(super) extension: tokio::sync::Mutex<()>,
    /// Notified when the end of the invisible time changes.
    changed: Notify,
}

#[derive(Debug)]
struct LeaseState {
    handle: ReceiptHandle,
    /// `None` if it does not end.
    valid_until: Option<Instant>,
    /// The queue offsets of the messages of a batch that are not settled. Empty for a single message.
    unsettled: BTreeSet<i64>,
    /// The outcome over the messages that are settled.
    outcome: Outcome,
    /// Whether it counts as a buffered record whose return is not confirmed.
    is_returning: bool,
    is_acked: bool,
    /// For each processed message of a batch, the counters that wait for the ack of the record.
    awaiting_ack: Vec<Counters>,
}

/// What becomes of a message, or of its record.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    Ack,
    /// It was not processed. It is delivered again soon, if possible in the same attempt.
    Release,
    /// It has failed, and is delivered again after this time.
    Retry(Duration),
    /// Several for a batch that is delivered in order.
    DeadLetter(Vec<Arc<DeadLetter>>),
}

impl Outcome {
    pub(super) fn dead_letter(message: &ReceivedMessage, reason: &str) -> Self {
        Self::DeadLetter(vec![Arc::new(DeadLetter { message: message.clone(), reason: reason.into() })])
    }

    /// The outcome of a record with two such messages. It is no dead letter while one of them is to be delivered again.
    fn and(&self, other: Self) -> Self {
        match (self, other) {
            (Self::Retry(one), Self::Retry(other)) => Self::Retry(other.max(*one)),
            (Self::DeadLetter(one), Self::DeadLetter(other)) => Self::DeadLetter([&one[..], &other].concat()),
            (Self::Retry(_), _) | (_, Self::Ack) | (Self::Release, Self::DeadLetter(_)) => self.clone(),
            (Self::Ack | Self::Release | Self::DeadLetter(_), other) => other,
        }
    }
}

impl LeasedRecord {
    /// A record with one message so far.
    pub(super) const fn new(handle: ReceiptHandle, peer: Peer, valid_until: Option<Instant>) -> Self {
        let state = LeaseState {
            handle,
            valid_until,
            unsettled: BTreeSet::new(),
            outcome: Outcome::Ack,
            is_returning: false,
            is_acked: false,
            awaiting_ack: Vec::new(),
        };
        let (extension, changed) = (tokio::sync::Mutex::const_new(()), Notify::const_new());
        Self { peer, state: Mutex::new(state), extension, changed }
    }

    pub(super) fn has_handle(&self, handle: &ReceiptHandle) -> bool {
        self.state().handle == *handle
    }

    /// The end of the invisible time. `None` if it does not end.
    pub(super) fn valid_until(&self) -> Option<Instant> {
        self.state().valid_until
    }

    /// Whether the broker keeps the record from others at `now`.
    pub(super) fn is_valid(&self, now: Instant) -> bool {
        self.valid_until().is_none_or(|until| now < until)
    }

    /// The current handle and outcome.
    pub(super) fn outcome(&self) -> (ReceiptHandle, Outcome) {
        let state = self.state();
        (state.handle.clone(), state.outcome.clone())
    }

    /// Records that it was copied to the dead letters, so that only its ack is left.
    pub(super) fn copied(&self) {
        self.state().outcome = Outcome::Ack;
    }

    /// Records that the broker has confirmed its ack.
    pub(super) fn acked(&self) {
        let mut state = self.state();
        (state.is_acked, state.valid_until) = (true, Some(Instant::now()));
        mem::take(&mut state.awaiting_ack).iter().for_each(Counters::confirm_ack);
        drop(state);
        self.changed.notify_waiters();
    }

    pub(super) fn is_acked(&self) -> bool {
        self.state().is_acked
    }

    /// Confirms one ack in `counters` once the record is acked.
    pub(super) fn count_when_acked(&self, counters: Counters) {
        let mut state = self.state();
        if state.is_acked { counters.confirm_ack() } else { state.awaiting_ack.push(counters) }
    }

    /// Counts it as a buffered record that is returned, once for all its messages.
    pub(super) fn begin_return(&self, counters: &Counters) {
        if !mem::replace(&mut self.state().is_returning, true) {
            counters.begin_return();
        }
    }

    /// Counts the confirmation, if the return was counted.
    pub(super) fn confirm_return(&self, counters: &Counters) {
        if mem::take(&mut self.state().is_returning) {
            counters.confirm_return();
        }
    }

    /// Sets the result of a change of the invisible time. `None` keeps the handle.
    pub(super) fn renew(&self, handle: Option<ReceiptHandle>, valid_until: Option<Instant>) {
        let mut state = self.state();
        state.valid_until = valid_until;
        if let Some(handle) = handle {
            state.handle = handle;
        }
        drop(state);
        self.changed.notify_waiters();
    }

    /// Waits until the record was acked, or the broker can deliver it again.
    pub(super) async fn ended(&self) {
        loop {
            let changed = self.changed.notified();
            match self.valid_until() {
                Some(until) if until <= Instant::now() => return,
                Some(until) => tokio::select! {
                    () = sleep_until(until) => {}
                    () = changed => {}
                },
                None => changed.await,
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, LeaseState> {
        // No code that can panic runs under the lock while the state is inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Lease {
    pub(super) const fn new(record: Arc<LeasedRecord>, queue_offset: i64) -> Self {
        Self { record, queue_offset, in_batch: None }
    }

    /// Adds another message to the record, which then is a batch.
    pub(super) fn add(&self, queue_offset: i64) -> Self {
        self.record.state().unsettled.extend([self.queue_offset, queue_offset]);
        Self::new(Arc::clone(&self.record), queue_offset)
    }

    /// Sets the outcome of the message. Returns whether all messages of its record are settled now. One that needs a copy is
    /// settled in the background, once it has that.
    pub(super) fn settle(&self, outcome: Outcome) -> bool {
        if let Some(message) = &self.in_batch {
            if !matches!(outcome, Outcome::Ack) {
                message.send_copy(Some(outcome));
                return false;
            }
            message.settled();
        }
        let mut state = self.record.state();
        state.unsettled.remove(&self.queue_offset);
        state.outcome = state.outcome.and(outcome);
        state.unsettled.is_empty()
    }
}
