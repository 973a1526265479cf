//! [`Delivery`], a message that a POP consumer has handed to the application, and its background ack.
//!
//! The requests are sent by the [`Settler`]. Dropping an unsettled delivery records a failure, and dropping a
//! [`BackgroundAck`] counts its outcome and frees its capacity.

use std::{
    fmt,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_transport::RequestDeadline;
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
            retry::FailureReason,
            unsettled::{UnsettledMessage, UnsettledMessages},
        },
        error::SettleError,
    },
    core::trace::{MessageTrace, TracedProcessing},
    message::received::ReceivedMessage,
    observe::{ConsumerOperation, DetachedOperation},
};

/// A message returned by [`PopConsumer::receive`](crate::PopConsumer::receive).
///
/// Unless the message is [acked](Self::ack) before its invisible time expires, the broker redelivers it to
/// any consumer of the group.
///
/// Dropping a delivery counts as a failure (see
/// [`PopConsumerBuilder::max_attempts`](crate::PopConsumerBuilder::max_attempts)). It sends no request,
/// unless the message is from a batch stored as one record.
#[must_use = "a message that is not acked is delivered again"]
pub struct Delivery {
    message: ReceivedMessage,
    lease: Lease,
    settler: Arc<Settler>,
    /// Set if the processing of the message is recorded in a trace topic.
    traced: Option<Box<TracedProcessing>>,
    /// Set while the application has the message and has chosen no outcome. `Relaxed`, because only the drop
    /// reads it.
    fails_on_drop: AtomicBool,
    /// Set if the application has received the message. The shutdown of the client then waits for it.
    lent: Option<UnsettledMessage>,
}

impl Delivery {
    pub(super) const fn new(message: ReceivedMessage, lease: Lease, settler: Arc<Settler>) -> Self {
        Self { message, lease, settler, traced: None, fails_on_drop: AtomicBool::new(false), lent: None }
    }

    /// Keeps the drop from counting as a failure of the application.
    fn disarm(&self) {
        self.fails_on_drop.store(false, Relaxed);
    }

    /// Passes the message to the application, which has to settle it. Its processing is recorded in a trace
    /// topic from now on.
    pub(super) fn lend(&mut self, unsettled: &Arc<UnsettledMessages>, trace: Option<&Arc<MessageTrace>>) {
        self.fails_on_drop = AtomicBool::new(true);
        self.lent = Some(UnsettledMessage::new(unsettled));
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

    /// Returns the remaining invisible time: zero if it has expired, or `None` if it never expires.
    #[must_use]
    pub fn invisible_for(&self) -> Option<Duration> {
        self.lease.record.valid_until().map(|until| until.saturating_duration_since(Instant::now()))
    }

    /// Acknowledges the message, so that it is not redelivered.
    ///
    /// Messages that were sent as a batch may be stored as one record. That record is acked together with its
    /// last message, so the earlier acks return immediately. Brokers cannot redeliver such a record, so the
    /// consumer sends a copy of each message that is retried, released or dropped. If the process is killed,
    /// the messages that it holds from such a record are not redelivered. An ordered consumer is not
    /// affected: it receives the whole record again.
    ///
    /// With brokers of version 5.1.3 or later, concurrent acks are batched. An ack waits for the response to
    /// the previous ack request, but for at most 20 ms, or until 64 acks are waiting. A failed request is
    /// retried within the consumer's `ack_timeout`.
    ///
    /// Success does not guarantee that the message will not be redelivered. A broker also accepts an ack
    /// after the invisible time, when it may already have redelivered the message. In a batch, it skips acks
    /// with an invalid queue or offset, and still reports success.
    ///
    /// # Errors
    ///
    /// Fails if the broker does not confirm the ack. [`SettleError::certainty`] tells whether the ack may
    /// have been accepted anyway.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped while the ack is still queued, the ack is not sent. After that point, the
    /// broker may have accepted it. Calling `ack` again is safe.
    pub async fn ack(&self) -> Result<(), SettleError> {
        self.settler.deliveries.outcomes.add_success();
        self.send_outcome(ConsumerOperation::Ack, Outcome::Ack).await
    }

    /// Acks the message without waiting for the broker, so that a loop does not take a round trip for each
    /// message.
    ///
    /// The ack is sent and retried as by [`ack`](Self::ack). Retries continue beyond the timeout while the
    /// message is invisible and the consumer is open. If the ack finally fails, a warning with the message id
    /// is logged, and the message may be redelivered.
    ///
    /// [`PopConsumer::shutdown`](crate::PopConsumer::shutdown) waits for background acks, and counts any that
    /// were [not confirmed](crate::ConsumerShutdownReport::unconfirmed_acks).
    /// [`Client::shutdown`](crate::Client::shutdown) waits for them too.
    ///
    /// The consumer stops delivering while 4,096 background acks are unconfirmed, or their message bodies
    /// total 16 MiB.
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
        // A message of a batch record cannot be acked alone, so a task passes it to the settler.
        let Some(handle) = handle else { return ack.continue_after(None) };
        acks.ack_then(record.broker(), handle, deadline, Box::new(|result| ack.continue_after(Some(result))));
        if let Some(lease) = ordered {
            // The next message of its queue need not wait for the broker.
            lease.settle(Outcome::Ack);
        }
    }

    /// Returns the message to the broker for redelivery after `delay`, which is capped at 3 days.
    ///
    /// This counts as a failure: on the [last attempt](crate::PopConsumerBuilder::max_attempts), the message
    /// is moved to the dead-letter queue instead.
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
        self.fail(
            FailureAction::RetryAfter(delay),
            &FailureReason::error("the application has asked for another attempt"),
        )
        .await
    }

    /// Copies the message to the dead-letter queue `%DLQ%<group>` and acks it, regardless of its attempt.
    /// `reason` is logged, and is stored only with
    /// [`dead_letter_details`](crate::PopConsumerBuilder::dead_letter_details).
    ///
    /// If the invisible time has already expired, the message is redelivered anyway. If this was also its
    /// last attempt, it is moved only at that redelivery.
    ///
    /// In an ordered consumer, a message from a batch stored as one record is moved once all the record's
    /// messages have an outcome, unless one of them was retried or released.
    ///
    /// # Errors
    ///
    /// Fails if no broker confirms the copy within the `ack_timeout`, or if the ack fails. The message may
    /// then be redelivered after its invisible time. [`SettleError::certainty`] tells whether the copy may
    /// have been stored.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the message may be a dead letter, be delivered again, or both. It is not
    /// lost.
    pub async fn dead_letter(self, reason: &str) -> Result<(), SettleError> {
        self.fail(FailureAction::DeadLetter, &FailureReason::error(reason)).await
    }

    /// Returns an unprocessed message to the broker, for immediate redelivery to any consumer of the group.
    ///
    /// This does not count as a failure, and never creates a dead letter. With a broker of version 5.5, the
    /// redelivery has the same [`attempt`](ReceivedMessage::attempt) number, unless the consumer is ordered.
    /// The same holds for messages that a shutdown returns.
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
        self.fail(error.action(), &FailureReason::error(&error)).await
    }

    /// Marks the message as failed: the broker delivers it again after a delay, or it becomes a dead letter.
    pub(super) async fn fail(
        &self,
        action: FailureAction,
        reason: &FailureReason,
    ) -> Result<(), SettleError> {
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
        self.lent.iter().for_each(UnsettledMessage::settle);
        self.traced.iter().for_each(|traced| traced.end(is_ack));
    }

    /// Logs that the broker has not confirmed the outcome of this message.
    pub(super) fn warn_unconfirmed(&self, error: &SettleError) {
        self.settler.log.warn(
            "settle_unconfirmed",
            "the broker did not confirm a message's ack or retry; the message may be redelivered",
            Some(self),
            &error.to_string(),
        );
    }

    /// Sets the invisible time to expire `duration` from now, capped at 3 days.
    ///
    /// # Errors
    ///
    /// As for [`ack`](Self::ack). The invisible time may then be the old one or the new one.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe. The broker may already have replaced the message's receipt handle, in which case the
    /// message can no longer be acked and is redelivered.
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
    /// Completes the ack. `queued` is its result, if it went through the ack queue of its broker. Only a
    /// failure needs a task.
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
            // `end` was never called, so the ack was dropped with its task.
            self.delivery.settler.deliveries.lost_acks.write(&self.delivery.settler.group);
        }
        // The outcome is counted first, because a task that waits for the acks reads the counters as soon as
        // it wakes.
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
