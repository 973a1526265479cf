//! Sends the requests that *settle* a POP message (ack, release, retry or dead letter), or extend its
//! invisible time. Each request has its own deadline.
//!
//! Deliveries, and the poller's background tasks, await these methods directly. Only the copy of a message
//! from a batch record is spawned here, when its [`BatchMessage`] is returned or dropped.

use std::{
    sync::{
        Arc, Once,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use rocketmq_transport::{Certainty, Excerpt, RequestDeadline, Transport};
use tokio::time::{Instant, sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    ack_queues::{AckQueues, AckResult},
    background_acks::BackgroundAcks,
    batch_message::BatchMessage,
    dead_letters::{AttemptLimit, DeadLetter},
    lease::{Lease, LeasedRecord, Outcome},
};
use crate::{
    address::broker::BrokerAddress,
    cluster::{
        brokers::windows::BrokerWindows,
        requests::retry::{BrokerRetry, call_options, combined, retry_after},
        routes::Routes,
        time_limit::TimeLimit,
    },
    consumer::{
        delivery::{
            handler::message_log::MessageLog,
            retry::{Destination, FailureKind, FailureReason, RetrySender},
            state::DeliveryState,
        },
        error::SettleError,
    },
    error::operation::{OperationError, PeerFailure},
    message::received::{PackedMessage, Storage},
    observe::ConsumerObserver,
    protocol::{
        consume::{ack::AckMessage, invisible_time::ChangeInvisibleTime, receipt_handle::ReceiptHandle},
        operation,
        status::{is_access_refusal, is_rejection},
    },
    runtime::{
        futures::{BoxFuture, boxed},
        tasks::BackgroundTasks,
    },
};

/// Settles deliveries at their brokers.
#[derive(Debug)]
pub(super) struct Settler {
    pub(super) observer: ConsumerObserver,
    pub(super) acks: Arc<AckQueues>,
    pub(super) log: Arc<MessageLog>,
    pub(super) retries: RetrySender,
    pub(super) tasks: BackgroundTasks,
    pub(super) transport: Transport,
    pub(super) routes: Routes,
    pub(super) windows: BrokerWindows,
    pub(super) group: Arc<str>,
    pub(super) topic: Arc<str>,
    pub(super) limit: TimeLimit,
    /// Cancelled when the consumer closes.
    pub(super) closing: CancellationToken,
    pub(super) deliveries: DeliveryState,
    pub(super) state: SettlerState,
}

#[derive(Debug)]
pub(super) struct SettlerState {
    pub(super) attempts: AttemptLimit,
    pub(super) background_acks: BackgroundAcks,
    /// How many deliveries have ended, up to [`MAX_COUNTED`]. `Relaxed`, because it guards no memory.
    pub(super) finished: AtomicUsize,
    /// Whether a broker may hold a request that a shutdown has not waited for. `Relaxed`, because it guards
    /// no memory.
    pub(super) has_abandoned_polls: AtomicBool,
    pub(super) batch_warning: Once,
    pub(super) right_warning: Once,
}

impl SettlerState {
    pub(super) fn count_finished(&self) {
        if self.finished.load(Relaxed) < MAX_COUNTED {
            self.finished.fetch_add(1, Relaxed);
        }
    }
}

impl Settler {
    /// Settles a message. The broker is told once the record's last message is settled.
    pub(super) async fn settle(&self, lease: &Lease, mut outcome: Outcome) -> Result<(), SettleError> {
        if !matches!(outcome, Outcome::Ack)
            && let Some(message) = lease.in_batch.as_ref().and_then(|message| message.unsettled())
        {
            self.copy_from_batch(&lease.record, message, outcome).await?;
            outcome = Outcome::Ack;
        }
        if lease.settle(outcome) { self.finish(&lease.record).await } else { Ok(()) }
    }

    /// For a message of a batch record, which the broker cannot redeliver, makes the lease send a copy unless
    /// the message is acked. `running` tracks that copy. An ordered record needs no copy, because it is
    /// redelivered from its queue.
    pub(super) fn keep_if_in_batch(
        self: &Arc<Self>,
        lease: Lease,
        message: &PackedMessage,
        running: &TaskTracker,
    ) -> Lease {
        if message.header.storage() != Storage::BatchRecord || lease.record.outcome().0.is_ordered() {
            return lease;
        }
        self.state.batch_warning.call_once(|| {
            tracing::warn!(
                event = "batch_topic_with_pop",
                group = &*self.group,
                topic = &*self.topic,
                "the topic stores batches as one record: if this consumer is killed, the messages that it \
                 holds will not be redelivered"
            );
        });
        let settler = Arc::clone(self);
        let running = running.clone();
        let of_record = lease.clone();
        let send_copy = move |message, outcome| {
            let copied = Arc::clone(&settler).settle_with_copy(of_record.clone(), message, outcome);
            settler.tasks.spawn_to_end(running.track_future(copied));
        };
        Lease { in_batch: Some(Arc::new(BatchMessage::new(message.clone(), send_copy))), ..lease }
    }

    /// Copies a message of a batch record with retries, and then marks it as acked. Without an `outcome`, the
    /// copy is delivered when the invisible time expires, like any dropped message.
    async fn settle_with_copy(
        self: Arc<Self>,
        lease: Lease,
        message: PackedMessage,
        outcome: Option<Outcome>,
    ) {
        let left = lease.record.valid_until().map(|until| until.saturating_duration_since(Instant::now()));
        let outcome = outcome.unwrap_or(Outcome::Retry(left.unwrap_or_default()));
        let began = Instant::now();
        let shutdown = self.tasks.shutdown_token();
        while let Err(error) = self.copy_from_batch(&lease.record, message.clone(), outcome.clone()).await {
            let is_final =
                is_rejection(error.error()) || matches!(error.error(), OperationError::Unreadable { .. });
            if is_final
                || began.elapsed() >= MAX_COPY_TIME
                || shutdown.run_until_cancelled(sleep(COPY_PAUSE)).await.is_none()
            {
                let header = &message.header;
                let group = &*self.group;
                let message_id = &*Excerpt::name(header.message_id()).into_cow();
                return tracing::error!(
                    event = "batch_message_copy_failed", message_id, group, queue = %header.queue(),
                    queue_offset = header.queue_offset(), %error,
                    "a message of a batch record was not copied, and the broker cannot redeliver it"
                );
            }
        }
        if lease.settle(Outcome::Ack)
            && let Err(error) = self.finish(&lease.record).await
        {
            tracing::debug!(%error, "a batch record whose messages are settled was not acked");
        }
    }

    /// Stores one message of a batch record as a retry or a dead letter.
    fn copy_from_batch<'a>(
        &'a self,
        record: &'a LeasedRecord,
        message: PackedMessage,
        outcome: Outcome,
    ) -> BoxFuture<'a, Result<(), SettleError>> {
        boxed(async move {
            let header = message.header.clone();
            let message = message.unpack().unwrap_or(header);
            let (delay, next_attempt) = match outcome {
                Outcome::Ack => return Ok(()),
                Outcome::DeadLetter(letters) => return self.copy_dead_letters(&letters).await,
                Outcome::Release => (self.release_delay(), message.attempt()),
                Outcome::Retry(delay) => (delay.min(MAX_INVISIBLE_TIME), message.attempt().saturating_add(1)),
            };
            match self.retries.send_to_pop(&message, delay, next_attempt).await {
                Err(error) if is_rejection(error.error()) => {
                    let text = format!("it is part of a batch record, and its retry was refused: {error}");
                    let reason = FailureReason::new(FailureKind::RetryRefused, text);
                    self.copy_dead_letters(&[Arc::new(DeadLetter { message, reason })]).await?;
                }
                sent => sent?,
            }
            record.confirm_return(&self.deliveries.counters);
            Ok(())
        })
    }

    /// Tells the broker the outcome of a record whose messages are all settled.
    pub(super) async fn finish(&self, record: &LeasedRecord) -> Result<(), SettleError> {
        let (handle, outcome) = record.outcome();
        match outcome {
            Outcome::Ack => return self.ack(record, &handle).await,
            Outcome::DeadLetter(letters) => return self.dead_letter(record, &handle, &letters).await,
            // The invisible time has expired. Changing it now would make the broker deliver a second copy.
            Outcome::Release if !record.is_valid(Instant::now()) => {}
            Outcome::Release => self.change_in_turn(record, self.release_delay(), NextAttempt::Same).await?,
            Outcome::Retry(delay) => self.change_in_turn(record, delay, NextAttempt::Higher).await?,
        }
        record.confirm_return(&self.deliveries.counters);
        Ok(())
    }

    fn release_delay(&self) -> Duration {
        if self.state.has_abandoned_polls.load(Relaxed) { RELEASE_AFTER_EXIT } else { RELEASE_AFTER }
    }

    /// Copies a record's failed messages to the dead-letter queue, and then acks the record. Brokers do this
    /// themselves only for pulled messages. A lost response results in a duplicate dead letter.
    fn dead_letter<'a>(
        &'a self,
        record: &'a LeasedRecord,
        handle: &'a ReceiptHandle,
        letters: &'a [Arc<DeadLetter>],
    ) -> BoxFuture<'a, Result<(), SettleError>> {
        boxed(async move {
            let attempts = &self.state.attempts;
            // If a message is delivered again after its last attempt, it is moved then.
            letters.iter().for_each(|letter| attempts.remember_failure(&letter.message));
            if letters.iter().all(|letter| attempts.is_last(&letter.message))
                && !record.is_valid(Instant::now())
            {
                // The broker redelivers the expired record anyway, so copying it now would create a
                // duplicate.
                return Ok(());
            }
            self.copy_dead_letters(letters).await?;
            record.copied();
            self.ack(record, handle).await.map_err(|error| {
                for letter in letters {
                    let message_id = &*Excerpt::name(letter.message.message_id()).into_cow();
                    tracing::warn!(
                        event = "dead_letter_ack_failed", group = &*self.group, topic = &*self.topic,
                        message_id, %error,
                        "a message was copied to the dead-letter queue, but its ack failed; it may be \
                         copied again"
                    );
                }
                // The copy is stored, whatever has become of the ack.
                SettleError::new(error.error().clone(), Certainty::Unknown)
            })?;
            letters.iter().for_each(|letter| attempts.forget(&letter.message));
            Ok(())
        })
    }

    async fn copy_dead_letters(&self, letters: &[Arc<DeadLetter>]) -> Result<(), SettleError> {
        for letter in letters {
            let DeadLetter { message, reason } = &**letter;
            let message_id = &*Excerpt::name(message.message_id()).into_cow();
            if let Err(error) = self.retries.send(message, Destination::DeadLetters, reason).await {
                let certainty = error.certainty().as_str();
                tracing::warn!(
                    event = "dead_letter_failed", group = &*self.group, topic = &*self.topic, message_id,
                    %error, certainty,
                    "a message could not be moved to the dead-letter queue"
                );
                return Err(error);
            }
            self.deliveries.counters.add_dead_letter();
            let group = &*self.group;
            let topic = &*self.topic;
            let attempts = message.attempt();
            tracing::warn!(
                event = "message_dead_lettered",
                message_id,
                attempts,
                group,
                topic,
                reason = &*reason.text,
                "a message was moved to the dead-letter queue"
            );
        }
        Ok(())
    }

    /// Makes a record invisible for `duration` from now on.
    pub(super) async fn extend(&self, record: &LeasedRecord, duration: Duration) -> Result<(), SettleError> {
        self.change_in_turn(record, duration, NextAttempt::Higher).await
    }

    /// Like [`extend`](Self::extend), for a caller that holds the [renewal lock](LeasedRecord::lock_renewal).
    pub(super) async fn renew(&self, record: &LeasedRecord, duration: Duration) -> Result<(), SettleError> {
        self.change(record, duration, NextAttempt::Higher).await
    }

    async fn change_in_turn(
        &self,
        record: &LeasedRecord,
        duration: Duration,
        next: NextAttempt,
    ) -> Result<(), SettleError> {
        let _turn = record.lock_change().await;
        self.change(record, duration, next).await
    }

    async fn ack(&self, record: &LeasedRecord, handle: &ReceiptHandle) -> Result<(), SettleError> {
        self.complete_ack(record, handle, self.limit.begin(), None).await
    }

    /// Sends an ack, with retries, which are safe because acks are idempotent. `queued` is the result of the
    /// first attempt, if that has already gone through the ack queue.
    pub(super) async fn complete_ack(
        &self,
        record: &LeasedRecord,
        handle: &ReceiptHandle,
        deadline: RequestDeadline,
        mut queued: Option<AckResult>,
    ) -> Result<(), SettleError> {
        let ack = |peer| {
            let broker = BrokerAddress { name: handle.broker.clone(), peer };
            let queued = queued.take();
            async move {
                match queued {
                    Some(result) => self.acks.complete(&broker, handle, deadline, result).await,
                    None => self.acks.ack(&broker, handle, deadline).await,
                }
            }
        };
        self.retry(record, handle, deadline)
            .run(ack)
            .await
            .map_err(|failure| self.settle_error(handle, &failure))?;
        record.acked();
        Ok(())
    }

    /// Retries a background ack whose `result` is an error, as long as its message is invisible and the
    /// consumer is open.
    pub(super) async fn repeat_ack(
        &self,
        record: &LeasedRecord,
        mut result: Result<(), SettleError>,
    ) -> Result<(), SettleError> {
        while let Err(error) = &result {
            if retry_after(error.error()).is_none() {
                // The error is not retriable.
                break;
            }
            if !record.is_valid(Instant::now() + ACK_PAUSE) {
                // The ack would come too late to prevent a redelivery.
                break;
            }
            if self.closing.run_until_cancelled(sleep(ACK_PAUSE)).await.is_none() {
                break;
            }
            let earlier = error.certainty();
            result = self.ack(record, &record.outcome().0).await.map_err(|error| {
                SettleError::new(error.error().clone(), combined(earlier, error.certainty()))
            });
        }
        result
    }

    /// Changes the invisible time, capped at [`MAX_INVISIBLE_TIME`]. Retrying the request can cause an extra
    /// delivery, but so can not retrying it.
    fn change<'a>(
        &'a self,
        record: &'a LeasedRecord,
        duration: Duration,
        next: NextAttempt,
    ) -> BoxFuture<'a, Result<(), SettleError>> {
        boxed(async move {
            let permit =
                self.windows.acquire(&record.broker().name, 0).await.map_err(SettleError::not_sent)?;
            let began = Instant::now();
            let duration = duration.min(MAX_INVISIBLE_TIME);
            let (handle, _) = record.outcome();
            let request = ChangeInvisibleTime {
                message: AckMessage::new(&self.acks.group, &self.acks.topic, &handle),
                invisible_ms: i64::try_from(duration.as_millis()).unwrap_or(i64::MAX),
                suspend: next == NextAttempt::Same,
            };
            let deadline = self.limit.begin();
            let request = &request;
            let options = self.limit.apply(call_options(deadline));
            let send = |peer| async move {
                operation::call(&self.transport, &peer, request, Bytes::new(), options).await
            };
            let changed = self.retry(record, &handle, deadline).run(send).await;
            permit.end(changed.as_ref().err().map(PeerFailure::error));
            let changed =
                changed.map_err(|failure| self.settle_error(&handle, &failure))?.map_err(|error| {
                    let error =
                        OperationError::Unreadable { content: "invisible time", reason: Arc::new(error) };
                    SettleError::new(error, Certainty::Unknown)
                })?;
            record.renew(changed.map(|changed| changed.new_handle(&handle)), began.checked_add(duration));
            Ok(())
        })
    }

    /// Builds the error for a failed request. Warns once if the user lacks the permission on the retry topic,
    /// which is easy to overlook.
    fn settle_error(&self, handle: &ReceiptHandle, failure: &PeerFailure) -> SettleError {
        let error = failure.error();
        if matches!(error, OperationError::Answer { remark, .. } if is_access_refusal(remark))
            && let Some(right) = handle.retry.right(&self.acks.group, &self.acks.topic)
        {
            self.state.right_warning.call_once(|| {
                tracing::warn!(
                    event = "retry_ack_forbidden", group = &*self.group, topic = &*self.topic, right, %error,
                    "retries cannot be acked, and will be redelivered until the user is granted this \
                     permission"
                );
            });
        }
        SettleError::new(error.clone(), failure.certainty())
    }

    fn retry<'a>(
        &'a self,
        record: &LeasedRecord,
        handle: &'a ReceiptHandle,
        deadline: RequestDeadline,
    ) -> BrokerRetry<'a> {
        BrokerRetry::new(&self.routes, &self.topic, &handle.broker, record.broker().peer.clone(), deadline)
    }
}

/// Whether the next delivery counts as a new attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextAttempt {
    Same,
    Higher,
}

/// Where counting finished deliveries stops. The count only limits pipelining, and this exceeds what is ever
/// requested from one broker at a time.
const MAX_COUNTED: usize = 1_024;
/// How long the copy of a message from a batch record is retried in the background: longer than a broker
/// restart.
const MAX_COPY_TIME: Duration = Duration::from_mins(3);
/// The backoff before a failed background ack is retried with a new timeout.
const ACK_PAUSE: Duration = Duration::from_millis(500);
/// The backoff between attempts to copy a message of a batch record.
const COPY_PAUSE: Duration = Duration::from_secs(2);
/// The invisible time of messages that are released.
const RELEASE_AFTER: Duration = Duration::from_millis(1);
/// Replaces [`RELEASE_AFTER`] while the broker could deliver the messages to a poll that this consumer has
/// abandoned. By then an exiting process has closed the connection, which cancels the poll. A process that
/// keeps running releases the messages again.
const RELEASE_AFTER_EXIT: Duration = Duration::from_secs(1);
/// The shortest invisible time that the builder accepts.
pub(super) const MIN_INVISIBLE_TIME: Duration = Duration::from_secs(5);
/// Brokers cannot schedule the end of a longer invisible time (`timerMaxDelaySec`), and redeliver the message
/// at once if the time overflows.
pub(super) const MAX_INVISIBLE_TIME: Duration = Duration::from_hours(3 * 24);
