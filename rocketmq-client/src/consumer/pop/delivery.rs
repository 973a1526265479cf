//! A message that was handed out.

use std::{
    fmt,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_transport::{Excerpt, RequestDeadline};
use tokio::time::Instant;
use tracing::{Instrument, Span};

use super::{
    ack_queues::AckResult,
    lease::{Lease, Outcome},
    settle::Settler,
};
use crate::{
    consumer::{
        delivery::{
            handler::{
                error::{FailureAction, HandlerError},
                report::{Handled, InProgress},
            },
            held::{HeldMessage, HeldMessages},
        },
        error::SettleError,
    },
    core::trace::{MessageTrace, TracedProcessing},
    message::received::ReceivedMessage,
    observe::{ConsumerOperation, DetachedOperation},
};

/// A message that [`PopConsumer::receive`](crate::PopConsumer::receive) has returned.
///
/// The broker delivers it again, to any consumer of the group, unless it is acked before its invisible time ends. Dropping a delivery sends
/// no request. It counts as a failure, see [`PopConsumerBuilder::max_attempts`](crate::PopConsumerBuilder::max_attempts).
#[must_use = "a message that is not acked is delivered again"]
pub struct Delivery {
    message: ReceivedMessage,
    lease: Lease,
    settler: Arc<Settler>,
    /// Set if the processing of the message is recorded in a trace topic.
    traced: Option<Box<TracedProcessing>>,
    /// Set while the application has the message and has chosen no outcome. `Relaxed`, because only the drop reads it.
    fails_on_drop: AtomicBool,
    /// Set if the application has received the message. The shutdown of the client then waits for it.
    lent: Option<HeldMessage>,
}

impl Delivery {
    pub(super) const fn new(message: ReceivedMessage, lease: Lease, settler: Arc<Settler>) -> Self {
        Self { message, lease, settler, traced: None, fails_on_drop: AtomicBool::new(false), lent: None }
    }

    /// Keeps the drop from counting as a failure of the application.
    fn disarm(&self) {
        self.fails_on_drop.store(false, Relaxed);
    }

    /// Passes the message to the application, which has to settle it. Its processing is recorded in a trace topic from now on.
    pub(super) fn lend(&mut self, held: &Arc<HeldMessages>, trace: Option<&Arc<MessageTrace>>) {
        self.fails_on_drop = AtomicBool::new(true);
        self.lent = Some(HeldMessage::new(held));
        self.traced = TracedProcessing::begin(trace, &self.settler.group, &self.message).map(Box::new);
    }

    pub(super) const fn lease(&self) -> &Lease {
        &self.lease
    }

    /// The message.
    #[must_use]
    pub const fn message(&self) -> &ReceivedMessage {
        &self.message
    }

    /// The rest of the invisible time. Zero if it has ended; `None` if it does not end.
    #[must_use]
    pub fn invisible_for(&self) -> Option<Duration> {
        self.lease.record.valid_until().map(|until| until.saturating_duration_since(Instant::now()))
    }

    /// Confirms that the message was processed, so that it is not delivered again.
    ///
    /// Messages that their producer has sent as a batch may be stored as one record. They are confirmed with the last of them, so the acks of the
    /// others return at once. Brokers cannot deliver such a record again, so the consumer sends a copy of each message that it returns or drops.
    /// Those that it holds when its process is killed do not come again. An ordered consumer gets the whole record again instead.
    ///
    /// Acks that are ready together share a request if the broker is of version 5.1.3 or later. An ack waits for the response to the request
    /// before it, but not longer than 20 ms, or until 64 acks wait. The request is repeated within the consumer's `ack_timeout`.
    ///
    /// A success does not prove that the message will not be delivered again. A broker also accepts an ack after the invisible time, but may have
    /// delivered the message again by then. From a request with several acks, it skips those with an illegal queue or offset, and reports
    /// success.
    ///
    /// # Errors
    ///
    /// The broker has not confirmed the ack. [`SettleError::certainty`] says whether it may have accepted it.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the ack is not sent if it still waits for its request. Otherwise the broker may have accepted it. It can be
    /// repeated.
    pub async fn ack(&self) -> Result<(), SettleError> {
        self.settler.deliveries.outcomes.add_success();
        self.send_outcome(ConsumerOperation::Ack, Outcome::Ack).await
    }

    /// Acks the message without waiting for the broker, so that a loop does not take a round trip for each message.
    ///
    /// The ack is sent and repeated as that of [`ack`](Self::ack), and beyond its timeout while the message is invisible and the consumer is
    /// open. If it fails, a warning has the id of the message, which may be delivered
    /// again. [`PopConsumer::shutdown`](crate::PopConsumer::shutdown) waits for these acks, and counts those that were
    /// [not confirmed](crate::ConsumerShutdownReport::unconfirmed_acks). [`Client::shutdown`](crate::Client::shutdown) waits for them, too.
    ///
    /// While 4,096 of them, or those of 16 MiB of bodies, are unconfirmed, the consumer hands out no further message.
    #[doc(alias("ack_async", "no_wait", "fire-and-forget"))]
    pub fn ack_in_background(self) {
        self.settler.deliveries.counters.begin_background_ack();
        self.ack_for(None);
    }

    /// Acks the message in the background, for the handler that has processed it, or for the application.
    pub(super) fn ack_for(self, handler: Option<InProgress>) {
        self.disarm();
        self.settler.deliveries.outcomes.add_success();
        let acks = Arc::clone(&self.settler.acks);
        let record = self.lease.record.clone();
        let deadline = self.settler.limit.begin();
        let handle = self.lease.is_independent().then(|| record.outcome().0);
        let observed = self.settler.observer.begin(ConsumerOperation::Ack, Some(&self.message)).detach();
        self.settler.state.background_acks.begin(self.body().len());
        let ordered = record.is_ordered().then(|| self.lease.clone());
        let ack = BackgroundAck { delivery: self, handler, observed: Some(observed), deadline };
        let Some(handle) = handle else { return ack.continue_after(None) };
        acks.ack_then(record.broker(), handle, deadline, Box::new(|result| ack.continue_after(Some(result))));
        if let Some(lease) = ordered {
            // The next message of its queue need not wait for the broker.
            lease.settle(Outcome::Ack);
        }
    }

    /// Returns the message to the broker, which delivers it again after `delay`, or after 3 days if that is longer.
    ///
    /// This is a failure: in the [last attempt](crate::PopConsumerBuilder::max_attempts) the message is moved to the dead letters instead.
    ///
    /// # Errors
    ///
    /// As for [`ack`](Self::ack). The message is then delivered again after its invisible time.
    ///
    /// # Cancel safety
    ///
    /// As for [`ack`](Self::ack).
    #[doc(alias("nack", "backoff"))]
    pub async fn retry_after(self, delay: Duration) -> Result<(), SettleError> {
        self.fail(FailureAction::RetryAfter(delay), "the application has asked for another attempt").await
    }

    /// Copies the message to the topic `%DLQ%<group>` and acks it, whatever its attempt. `reason` is for the log; the copy does not have it.
    ///
    /// After its invisible time a message is delivered again all the same, and one in its last attempt is moved only then. In an ordered
    /// consumer, a message of a batch that is stored as one record is moved when all are settled, unless one of them was returned.
    ///
    /// # Errors
    ///
    /// No broker has confirmed the copy within the `ack_timeout`, or the ack has failed. The message may then be delivered again after its invisible time.
    /// [`SettleError::certainty`] says whether the broker may have the copy.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the message may be a dead letter, be delivered again, or both. It is not lost.
    pub async fn dead_letter(self, reason: &str) -> Result<(), SettleError> {
        let reason = Excerpt::message(reason).to_string();
        self.fail(FailureAction::DeadLetter, &reason).await
    }

    /// Returns a message that was not processed, so that a consumer of the group receives it at once.
    ///
    /// This is no failure, and never makes a dead letter. At a broker of version 5.5 the next delivery has the same
    /// [`attempt`](ReceivedMessage::attempt), unless it is ordered.
    ///
    /// # Errors
    ///
    /// As for [`ack`](Self::ack). The message is then delivered again after its invisible time.
    ///
    /// # Cancel safety
    ///
    /// As for [`ack`](Self::ack).
    pub async fn release(self) -> Result<(), SettleError> {
        self.send_outcome(ConsumerOperation::RetryAfter, Outcome::Release).await
    }

    /// Settles the message as for a handler that has returned `result`.
    pub(crate) async fn conclude(self, result: Result<(), HandlerError>) -> Result<(), SettleError> {
        let Err(error) = result else { return self.ack().await };
        self.fail(error.action(), &Excerpt::message(&error).to_string()).await
    }

    /// Marks the message as failed: the broker delivers it again after a delay, or it becomes a dead letter.
    pub(super) async fn fail(&self, action: FailureAction, reason: &str) -> Result<(), SettleError> {
        self.settler.deliveries.outcomes.add_failure(&self.message);
        let destination = self.settler.state.attempts.destination(&self.message, action);
        let outcome = Outcome::failed(&self.message, destination, reason);
        self.send_outcome(ConsumerOperation::RetryAfter, outcome).await
    }

    async fn send_outcome(&self, operation: ConsumerOperation, outcome: Outcome) -> Result<(), SettleError> {
        self.disarm();
        let is_ack = matches!(outcome, Outcome::Ack);
        let settling = self.settler.observer.begin(operation, Some(&self.message));
        let settled = self.settler.settle(&self.lease, outcome).instrument(settling.span.clone()).await;
        settling.end(&settled);
        settled.inspect(|()| self.confirmed(is_ack))
    }

    fn confirmed(&self, is_ack: bool) {
        self.lent.iter().for_each(HeldMessage::settle);
        self.traced.iter().for_each(|traced| traced.end(is_ack));
    }

    /// Logs that the broker has not confirmed the outcome of this message.
    pub(super) fn warn_unconfirmed(&self, error: &SettleError) {
        self.settler.log.warn("the outcome of a message was not confirmed", Some(self), &error.to_string());
    }

    /// Extends the invisible time: it ends after `duration` from now on, at most 3 days.
    ///
    /// # Errors
    ///
    /// As for [`ack`](Self::ack). The invisible time may then be the old one or the new one.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the broker may have replaced the handle of the message, so that it cannot be acked any more and is delivered again.
    pub async fn extend(&mut self, duration: Duration) -> Result<(), SettleError> {
        self.keep(duration).await
    }

    /// Extends the invisible time for a handler, which shares the delivery.
    pub(super) async fn keep(&self, duration: Duration) -> Result<(), SettleError> {
        let extending = self.settler.observer.begin(ConsumerOperation::Extend, Some(&self.message));
        let extension = self.settler.extend(&self.lease.record, duration);
        let extended = extension.instrument(extending.span.clone()).await;
        extending.end(&extended);
        extended
    }
}

/// An ack that nobody awaits. Unless it [ends](Self::end) with a success, it counts as unconfirmed.
struct BackgroundAck {
    delivery: Delivery,
    handler: Option<InProgress>,
    observed: Option<DetachedOperation>,
    deadline: RequestDeadline,
}

impl BackgroundAck {
    /// Completes the ack. `queued` is its result, if it went through the ack queue of its broker. Only a failure needs a task.
    fn continue_after(self, queued: Option<AckResult>) {
        if matches!(queued, Some(AckResult::Ended(Ok(())))) {
            let record = &self.delivery.lease.record;
            // Only an ordered queue waits for this.
            if record.is_ordered() {
                record.acked();
            }
            return self.end(&Ok(()));
        }
        let span = self.observed.as_ref().map_or_else(Span::none, |observed| observed.span.clone());
        let tasks = self.delivery.settler.tasks.clone();
        let completed = async move {
            let Delivery { settler, lease, .. } = &self.delivery;
            let result = if queued.is_some() {
                let handle = lease.record.outcome().0;
                let result = settler.complete_ack(&lease.record, &handle, self.deadline, queued).await;
                settler.repeat_ack(&lease.record, result).await
            } else {
                settler.settle(lease, Outcome::Ack).await
            };
            self.end(&result);
        };
        tasks.spawn_to_end(completed.instrument(span));
    }

    fn end(mut self, result: &Result<(), SettleError>) {
        let settler = &self.delivery.settler;
        self.observed.take().into_iter().for_each(|observed| settler.observer.resume(observed).end(result));
        match (result, &mut self.handler) {
            (Err(error), _) => return self.delivery.warn_unconfirmed(error),
            (Ok(()), Some(handler)) => handler.outcome = Some(Handled::Acked),
            (Ok(()), None) => settler.deliveries.counters.confirm_background_ack(),
        }
        self.delivery.confirmed(true);
    }
}

impl Drop for BackgroundAck {
    fn drop(&mut self) {
        if self.observed.is_some() {
            // It has no result, so its task was dropped.
            self.delivery.settler.deliveries.lost_acks.write(&self.delivery.settler.group);
        }
        // The outcome is counted first, because a task that waits for the acks reads the counters as soon as it wakes.
        drop(self.handler.take());
        self.delivery.settler.state.background_acks.end(self.delivery.body().len());
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.settler.state.count_finished();
        if *self.fails_on_drop.get_mut() {
            self.settler.deliveries.outcomes.add_failure(&self.message);
            self.settler.state.attempts.remember_failure(&self.message);
        }
    }
}

impl Deref for Delivery {
    type Target = ReceivedMessage;

    fn deref(&self) -> &ReceivedMessage {
        &self.message
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("message", &self.message)
            .field("invisible_for", &self.invisible_for())
            .finish_non_exhaustive()
    }
}
