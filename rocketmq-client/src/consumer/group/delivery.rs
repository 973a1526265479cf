//! A message that the application processes, and what becomes of it.

use std::{fmt, ops::Deref, sync::Arc, time::Duration};

use rocketmq_transport::Excerpt;
use tokio::time::Instant;

use super::{
    owned_queue::{OwnedQueue, Ticket},
    settings::MAX_RETRY_DELAY,
};
use crate::{
    consumer::{
        error::SettleError,
        fetch::fetcher::Fetcher,
        handler::error::FailureAction,
        retry::{Destination, FailedMessage},
    },
    core::trace_topic::TracedProcessing,
    message::received::ReceivedMessage,
};

/// A message that [`GroupConsumer::receive`](crate::GroupConsumer::receive) has returned.
///
/// The offset of its queue does not pass it until it is settled. One that is dropped before is logged, and delivered again after the
/// [`retry_delay`](crate::GroupConsumerBuilder::retry_delay).
#[must_use = "a message that is not settled is delivered again"]
pub struct GroupDelivery {
    message: ReceivedMessage,
    pub(super) queue: Arc<OwnedQueue>,
    /// `None` once it is settled.
    ticket: Option<Ticket>,
    /// Whether its drop is a failure. That of a handler that is stopped is not.
    pub(super) is_armed: bool,
    traced: Option<Box<TracedProcessing>>,
    /// `None` once its result is recorded.
    began: Option<Instant>,
}

impl GroupDelivery {
    pub(super) fn new(
        message: ReceivedMessage,
        queue: Arc<OwnedQueue>,
        ticket: Ticket,
        now: Instant,
    ) -> Self {
        Self { message, queue, ticket: Some(ticket), is_armed: true, traced: None, began: Some(now) }
    }

    /// Records the processing of the message in a trace topic, from now until it is settled.
    pub(super) fn trace(&mut self) {
        let Fetcher { client, settings, .. } = &*self.queue.topic.fetcher;
        self.traced =
            TracedProcessing::begin(client.trace.as_ref(), &settings.group, &self.message).map(Box::new);
    }

    /// The message.
    #[must_use]
    pub const fn message(&self) -> &ReceivedMessage {
        &self.message
    }

    /// Whether the member has released the queue, or its lock may have expired. Another member may be processing the message then.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        !self.queue.may_process()
    }

    /// Marks the message as processed. Sends nothing: offsets are committed at intervals, and before a queue is released.
    pub fn ack(mut self) {
        self.end_trace(true);
        self.succeed();
    }

    /// Marks the message as failed. It is delivered again, or becomes a dead letter in its [last attempt](crate::GroupConsumerBuilder::max_attempts).
    ///
    /// It goes through the retry topic, to any member. An ordered or broadcasting member repeats it in place. For a
    /// [revoked](Self::is_revoked) message nothing is sent, since the next owner receives it.
    ///
    /// # Errors
    ///
    /// No broker has confirmed a copy: that of the message has 5 s, then all brokers of the group have 5 s more. Or the retry topic has no queues.
    /// The message is not lost: this member delivers it again 5 s later.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, this member delivers the message again, and the broker may have a copy as well.
    pub async fn retry(self) -> Result<(), SettleError> {
        self.fail(FailureAction::Retry, RETRIED).await
    }

    /// As [`retry`](Self::retry), after `delay` and 2 hours at most. For the retry topic it is rounded up to a default delay level of brokers:
    /// 1, 5, 10 or 30 s, 1 to 10, 20 or 30 minutes, 1 or 2 hours.
    ///
    /// # Errors
    ///
    /// As for [`retry`](Self::retry), whose cancel safety applies as well.
    pub async fn retry_after(self, delay: Duration) -> Result<(), SettleError> {
        self.fail(FailureAction::RetryAfter(delay), RETRIED).await
    }

    /// Moves the message to the topic `%DLQ%<group>`, and logs `reason`. A broadcasting member only logs and counts it.
    ///
    /// # Errors
    ///
    /// As for [`retry`](Self::retry), whose cancel safety applies as well.
    pub async fn dead_letter(self, reason: &str) -> Result<(), SettleError> {
        let reason = Excerpt::message(reason).to_string();
        self.fail(FailureAction::DeadLetter, &reason).await
    }

    pub(super) async fn fail(mut self, action: FailureAction, reason: &str) -> Result<(), SettleError> {
        self.record(Err(reason));
        if self.ticket.is_none() {
            return Ok(());
        }
        let topic = Arc::clone(&self.queue.topic);
        let delay = action
            .delay(topic.settings.retry_delay)
            .filter(|_| self.attempt() < topic.settings.attempt_limit());
        if self.is_revoked() || (delay.is_some() && topic.settings.retries_in_place()) {
            self.repeat(delay.unwrap_or_default().min(MAX_RETRY_DELAY));
            return Ok(());
        }
        let to = delay.map_or(Destination::DeadLetters, |delay| Destination::Retry {
            delay: (!matches!(action, FailureAction::Retry)).then_some(delay),
            max_attempts: topic.settings.attempt_limit(),
        });
        let failed =
            FailedMessage { message: &self.message, server: self.queue.peer.clone(), is_in_log: true };
        let is_broadcast = topic.settings.broadcast.is_some();
        if !is_broadcast && let Err(error) = topic.retries.send(failed, to).await {
            topic.log.warn(
                "a failed message was not sent back, and is repeated in place",
                Some(&self),
                &error.to_string(),
            );
            self.repeat(SEND_BACK_PAUSE);
            return Err(error);
        }
        if delay.is_none() {
            topic.counters.add_dead_letter();
            let (message_id, group) =
                (&*Excerpt::name(self.message_id()).into_cow(), &*topic.fetcher.settings.group);
            let text = if is_broadcast {
                "a broadcast message was given up"
            } else {
                "a message was moved to the dead letters"
            };
            tracing::warn!(
                message_id,
                attempts = self.attempt(),
                group,
                topic = &*Excerpt::name(self.topic()).into_cow(),
                reason,
                "{text}"
            );
        }
        self.finish();
        Ok(())
    }

    /// Returns whether the member still had the queue.
    pub(super) fn succeed(&mut self) -> bool {
        let is_own = self.finish();
        self.record(Ok(()));
        is_own
    }

    /// Counts the result of the application. An operator's message is settled by any result, which goes to the operator.
    fn record(&mut self, result: Result<(), &str>) {
        let (Some(began), now) = (self.began.take(), Instant::now()) else { return };
        self.queue.activity.set_processed(now);
        self.queue.topic.statistics.processed(result, now - began);
        if let Some(operator) = self.queue.operator.get().cloned() {
            self.finish();
            drop(operator.send(result.map_err(str::to_owned)));
        }
    }

    fn finish(&mut self) -> bool {
        self.ticket.take().is_some_and(|ticket| self.queue.finish(ticket))
    }

    fn repeat(&mut self, delay: Duration) {
        self.message.set_attempt(self.message.attempt().saturating_add(1));
        self.put_back(delay);
    }

    fn put_back(&mut self, delay: Duration) {
        if let Some(ticket) = self.ticket.take() {
            self.queue.repeat(ticket, self.message.clone().into(), delay);
        }
    }

    fn end_trace(&mut self, is_success: bool) {
        if let Some(traced) = self.traced.take() {
            traced.end(is_success);
        }
    }
}

impl Drop for GroupDelivery {
    fn drop(&mut self) {
        self.end_trace(false);
        if self.ticket.is_some() && self.is_armed {
            self.record(Err(DROPPED));
        }
        if self.ticket.is_some() && self.is_armed && !self.is_revoked() {
            self.queue.topic.log.warn("a message is delivered again", Some(&self.message), DROPPED);
            self.repeat(self.queue.topic.settings.retry_delay);
        }
        self.put_back(Duration::ZERO);
    }
}

impl Deref for GroupDelivery {
    type Target = ReceivedMessage;

    fn deref(&self) -> &ReceivedMessage {
        &self.message
    }
}

impl fmt::Debug for GroupDelivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("GroupDelivery").field(&self.message).finish()
    }
}

const DROPPED: &str = "it was dropped without an outcome";
const RETRIED: &str = "the application has asked for a retry in the last attempt";
/// As in Java.
const SEND_BACK_PAUSE: Duration = Duration::from_secs(5);
