//! Acks, releases, extensions and dead letters: requests about one delivery, each with a deadline of its own.

use std::{
    borrow::Cow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_transport::{Certainty, Excerpt, RequestDeadline, Transport};
use tokio::time::Instant;

use super::{
    ack_queues::AckQueues,
    dead_letters::{AttemptLimit, DeadLetter},
    lease::{Lease, LeasedRecord, Outcome},
};
use crate::{
    address::broker::BrokerAddress,
    cluster::{retry::BrokerRetry, routes::Routes},
    consumer::{error::SettleError, handler::report::Counters},
    error::operation::{OperationError, PeerFailure},
    message::received::ReceivedMessage,
    observe::ConsumerObserver,
    protocol::consume::{
        ack::AckMessage, invisible_time::ChangeInvisibleTime, receipt_handle::ReceiptHandle,
        send_back::SendBack,
    },
};

/// Settles deliveries at their brokers.
#[derive(Debug)]
pub(super) struct Settler {
    pub(super) observer: ConsumerObserver,
    pub(super) acks: Arc<AckQueues>,
    pub(super) transport: Transport,
    pub(super) routes: Routes,
    pub(super) group: Arc<str>,
    pub(super) topic: Arc<str>,
    pub(super) timeout: Duration,
    pub(super) state: SettlerState,
}

#[derive(Debug)]
pub(super) struct SettlerState {
    pub(super) attempts: AttemptLimit,
    pub(super) counters: Counters,
    /// Whether a broker may hold a request that a shutdown has not waited for. `Relaxed`, because it guards no memory.
    pub(super) has_abandoned_polls: AtomicBool,
}

impl Settler {
    /// The outcome of a message that has failed: another delivery after `delay`, or a dead letter.
    pub(super) fn failure(&self, message: &ReceivedMessage, delay: Duration, reason: &str) -> Outcome {
        if self.state.attempts.is_last(message) {
            Outcome::dead_letter(message, reason)
        } else {
            Outcome::Retry(delay)
        }
    }

    /// Settles a message. The request is sent with the last message of the record.
    pub(super) async fn settle(&self, lease: &Lease, outcome: Outcome) -> Result<(), SettleError> {
        if lease.settle(outcome) { self.finish(&lease.record).await } else { Ok(()) }
    }

    /// Tells the broker the outcome of a record whose messages are all settled.
    pub(super) async fn finish(&self, record: &LeasedRecord) -> Result<(), SettleError> {
        let (handle, outcome) = record.outcome();
        match outcome {
            Outcome::Ack => return self.ack(record, &handle).await,
            // The others are boxed, so that the future of an ack stays small.
            Outcome::DeadLetter(letter) => return Box::pin(self.dead_letter(record, &handle, &letter)).await,
            // The broker has taken it back. A change would make it deliver a second copy.
            Outcome::Release if !record.is_valid(Instant::now()) => {}
            Outcome::Release => {
                let is_polled = self.state.has_abandoned_polls.load(Relaxed);
                let delay = if is_polled { RELEASE_AFTER_EXIT } else { RELEASE_AFTER };
                Box::pin(self.change(record, delay, NextAttempt::Same)).await?;
            }
            Outcome::Retry(delay) => Box::pin(self.change(record, delay, NextAttempt::Higher)).await?,
        }
        record.confirm_return(&self.state.counters);
        Ok(())
    }

    /// Copies a record to the dead letters of the group, and acks it then. Brokers do this by themselves only for messages that are pulled.
    /// If a response is lost, there are two dead letters.
    async fn dead_letter(
        &self,
        record: &LeasedRecord,
        handle: &ReceiptHandle,
        DeadLetter { message, reason }: &DeadLetter,
    ) -> Result<(), SettleError> {
        // If the message is delivered again after its last attempt, it is moved then.
        self.state.attempts.remember_failure(message);
        if self.state.attempts.is_last(message) && !record.is_valid(Instant::now()) {
            return Ok(());
        }
        let request = SendBack {
            group: Cow::Borrowed(&self.acks.group),
            log_offset: message.log_offset(),
            delay_level: SendBack::DEAD_LETTER,
            // Java's default. A dead letter is made whatever the count.
            max_retries: Some(16),
            message_id: message.message_id().into(),
            topic: Cow::Borrowed(&self.acks.topic),
            broker: message.queue().broker().into(),
        };
        let message_id = &*Excerpt::name(message.message_id()).into_cow();
        let mut retry = self.retry(record, handle, RequestDeadline::after(self.timeout));
        if let Err(error) = retry.call(&self.transport, &request).await {
            let certainty = error.certainty().as_str();
            tracing::warn!(message_id, %error, certainty, "a message was not moved to the dead letters");
            return Err(settle_error(&error));
        }
        record.copied();
        self.state.counters.add_dead_letter();
        let (group, topic, attempts) = (&*self.group, &*self.topic, message.attempt());
        tracing::warn!(message_id, attempts, group, topic, reason, "a message was moved to the dead letters");
        self.ack(record, handle).await.map_err(|error| {
            tracing::warn!(message_id, %error, "a dead letter was not acked, and is moved again");
            // The copy is stored, whatever has become of the ack.
            SettleError::new(error.error().clone(), Certainty::Unknown)
        })?;
        self.state.attempts.forget(message);
        Ok(())
    }

    /// Makes a record invisible for `duration` from now on.
    pub(super) async fn extend(&self, record: &LeasedRecord, duration: Duration) -> Result<(), SettleError> {
        let _extension = record.extension.lock().await;
        self.change(record, duration, NextAttempt::Higher).await
    }

    /// Sends an ack until its outcome is final. A repeated ack changes nothing.
    async fn ack(&self, record: &LeasedRecord, handle: &ReceiptHandle) -> Result<(), SettleError> {
        let deadline = RequestDeadline::after(self.timeout);
        let ack = |peer| async move {
            self.acks.ack(&BrokerAddress { name: handle.broker.clone(), peer }, handle, deadline).await
        };
        self.retry(record, handle, deadline).run(ack).await.map_err(|failure| settle_error(&failure))?;
        record.acked();
        Ok(())
    }

    /// Changes the invisible time, to [`MAX_INVISIBLE_TIME`] at most. A repeated request can cause one more delivery, which is also possible without it.
    async fn change(
        &self,
        record: &LeasedRecord,
        duration: Duration,
        next: NextAttempt,
    ) -> Result<(), SettleError> {
        let (began, duration) = (Instant::now(), duration.min(MAX_INVISIBLE_TIME));
        let (handle, _) = record.outcome();
        let request = ChangeInvisibleTime {
            message: AckMessage::new(&self.acks.group, &self.acks.topic, &handle),
            invisible_ms: i64::try_from(duration.as_millis()).unwrap_or(i64::MAX),
            suspend: next == NextAttempt::Same,
        };
        let deadline = RequestDeadline::after(self.timeout);
        let changed = self.retry(record, &handle, deadline).call(&self.transport, &request).await;
        let changed = changed.map_err(|failure| settle_error(&failure))?.map_err(|error| {
            let error = OperationError::Unreadable { content: "invisible time", reason: Arc::new(error) };
            SettleError::new(error, Certainty::Unknown)
        })?;
        record.renew(changed.map(|changed| changed.new_handle(&handle)), began.checked_add(duration));
        Ok(())
    }

    fn retry<'a>(
        &'a self,
        record: &LeasedRecord,
        handle: &'a ReceiptHandle,
        deadline: RequestDeadline,
    ) -> BrokerRetry<'a> {
        BrokerRetry::new(&self.routes, &self.topic, &handle.broker, record.peer.clone(), deadline)
    }
}

/// The attempt of the delivery after an invisible time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextAttempt {
    Same,
    Higher,
}

fn settle_error(failure: &PeerFailure) -> SettleError {
    SettleError::new(failure.error().clone(), failure.certainty())
}

/// The invisible time of messages that are released.
const RELEASE_AFTER: Duration = Duration::from_millis(1);
/// The same while the broker could deliver them to a request that this consumer has abandoned. By then the process has closed the
/// connection, which ends the request. Or it goes on, and releases them once more.
const RELEASE_AFTER_EXIT: Duration = Duration::from_secs(1);
/// Brokers cannot store the end of a longer one (`timerMaxDelaySec`), and deliver the message at once if the time overflows.
pub(super) const MAX_INVISIBLE_TIME: Duration = Duration::from_secs(3 * 24 * 60 * 60);
