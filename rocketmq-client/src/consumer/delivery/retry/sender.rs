//! Hands a failed message to a broker, as a retry or a dead letter.
//!
//! The client normally sends a full copy of the message, which does not depend on what a broker has stored.
//! The protocol's *send-back* request only names a position in the broker's log, and the broker confirms it
//! even if a different message is there, or if it discards the result. A send-back is therefore the last
//! resort when the copy is refused, for example because of a queue lock, and is used only after checking with
//! the broker that it is safe.

use std::{
    sync::{Arc, Once},
    time::Duration,
};

use bytes::Bytes;
use rocketmq_transport::{CallOptions, Certainty, Excerpt, Peer, Transport};

use super::{
    copy_brokers::{copy_brokers, readable_queues},
    reason::FailureReason,
};
use crate::{
    address::broker::BrokerAddress,
    cluster::{
        brokers::windows::BrokerWindows,
        requests::{
            log_position::is_at_its_position,
            message_copy::{CopyTarget, MessageCopy},
            optional::may_stay_unanswered,
            retry::{BrokerRetry, call_options, combined},
            retry_queues::{RetryQueues, SendBackSafety},
        },
        routes::Routes,
        time_limit::TimeLimit,
    },
    consumer::{error::SettleError, settings::ConsumerSettings},
    core::ClientCore,
    error::operation::OperationError,
    message::{queue::RETRY_PREFIX, received::ReceivedMessage},
    protocol::{code, consume::send_back::SendBack, operation, status::StatusClass},
    runtime::futures::{BoxFuture, boxed},
};

/// Stores the failed messages of one consumer. It does not keep its client alive.
#[derive(Debug)]
pub(crate) struct RetrySender {
    transport: Transport,
    routes: Routes,
    windows: BrokerWindows,
    group: Arc<str>,
    retry_topic: Arc<str>,
    limit: TimeLimit,
    /// Whether dead letters get the text of their failure.
    has_details: bool,
    unchecked_warning: Once,
}

/// What becomes of a failed message.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Destination {
    /// A retry through `%RETRY%<group>`, or a dead letter after attempt `max_attempts`. If `delay` is `None`,
    /// the delay grows with each attempt.
    Retry {
        delay: Option<Duration>,
        max_attempts: u32,
    },
    DeadLetters,
}

impl Destination {
    /// The delay level and the limit of retries. `None` if `message` becomes a dead letter.
    fn retry(self, message: &ReceivedMessage) -> Option<(i32, i32)> {
        let Self::Retry { delay, max_attempts } = self else { return None };
        let level = delay.map_or(SendBack::GROWING_DELAY, SendBack::level_of);
        if message.attempt() >= max_attempts {
            return None;
        }
        Some((level, i32::try_from(max_attempts - 1).unwrap_or(i32::MAX)))
    }
}

impl RetrySender {
    pub(crate) fn new(client: Arc<ClientCore>, settings: &ConsumerSettings) -> Self {
        let group = Arc::clone(&settings.group);
        Self {
            transport: client.transport.clone(),
            routes: client.routes.clone(),
            windows: client.for_consumers.copy_windows.clone(),
            retry_topic: format!("{RETRY_PREFIX}{group}").into(),
            has_details: settings.has_dead_letter_details,
            unchecked_warning: Once::new(),
            limit: TimeLimit::Silence,
            group,
        }
    }

    /// Sets the time limit for a copy, per broker. A subsequent send-back and its checks get the same limit
    /// again. Waiting for capacity in the send window does not count.
    pub(crate) fn limit(self, limit: TimeLimit) -> Self {
        Self { limit, ..self }
    }

    /// Succeeds once a broker has confirmed a copy that the group will receive, or a dead letter. A lost
    /// response can cause a second copy.
    pub(crate) fn send<'a>(
        &'a self,
        message: &'a ReceivedMessage,
        to: Destination,
        reason: &'a FailureReason,
    ) -> BoxFuture<'a, Result<(), SettleError>> {
        boxed(self.store(message, to, reason))
    }

    /// Stores a copy that the POP consumers of the group receive after `delay`, as attempt `next_attempt`.
    pub(crate) fn send_to_pop<'a>(
        &'a self,
        message: &'a ReceivedMessage,
        delay: Duration,
        next_attempt: u32,
    ) -> BoxFuture<'a, Result<(), SettleError>> {
        boxed(self.copy(message, CopyTarget::PopRetry { delay, next_attempt }, None))
    }

    async fn store(
        &self,
        message: &ReceivedMessage,
        to: Destination,
        reason: &FailureReason,
    ) -> Result<(), SettleError> {
        let target = match to.retry(message) {
            Some((delay_level, _)) => CopyTarget::Retry { delay_level },
            None => CopyTarget::DeadLetters,
        };
        let broker = message.queue().broker();
        if target != CopyTarget::DeadLetters && self.readable_retry_queues(broker).is_none() {
            // The first heartbeat of the group has only just created the topic. Its route says which brokers
            // can take a retry.
            drop(self.routes.whole(&self.retry_topic, self.limit, &|_| false).await);
        }
        let reason = (target == CopyTarget::DeadLetters).then(|| reason.to_property(self.has_details));
        let Err(error) = self.copy(message, target, reason.as_deref()).await else { return Ok(()) };
        if MessageCopy::is_possible(message) && !is_refusal(error.error()) {
            // A send-back would not help with a busy or unreachable broker.
            return Err(error);
        }
        let master = |topic| self.routes.master(topic, broker);
        let Some(master) = master(message.queue().topic()).or_else(|| master(message.topic())) else {
            return Err(error);
        };
        // The check reads the whole record, so it takes as much of the window as a copy.
        let Ok(permit) = self.windows.acquire(message.queue().shared_broker(), message.body().len()).await
        else {
            return Err(error);
        };
        let options = self.limit.apply(call_options(self.limit.begin()));
        let is_safe = self.may_send_back(message, target, &master, options).await;
        permit.end(is_safe.as_ref().err());
        if !matches!(is_safe, Ok(true)) {
            return Err(error);
        }
        let sent = self.send_back(message, to, &master, options).await;
        // An earlier broker may have stored the copy.
        sent.map_err(|last| SettleError::new(last.clone(), combined(error.certainty(), last.certainty())))
    }

    /// Checks that `message` is at its log position at `master`, and that a send-back would store it where
    /// the group reads it.
    ///
    /// Java's consumers make neither request, so a broker may refuse or ignore them. The message then stays
    /// unsettled.
    async fn may_send_back(
        &self,
        message: &ReceivedMessage,
        target: CopyTarget,
        master: &Peer,
        options: CallOptions,
    ) -> Result<bool, OperationError> {
        let namespace = self.routes.namespace();
        let options = may_stay_unanswered(options);
        let group = namespace.qualify(&self.group);
        let broker = message.queue().broker();
        let checked = tokio::try_join!(
            is_at_its_position(&self.transport, master, message, namespace, options),
            RetryQueues::read(&self.transport, master, &group, options),
        );
        let (is_at_position, queues) = match checked {
            Ok(checked) => checked,
            Err(error) => {
                self.unchecked_warning.call_once(|| {
                    tracing::warn!(
                        event = "send_back_unsafe", group = &*self.group, broker = %Excerpt::name(broker),
                        %error,
                        "a failed message stays unsettled: no broker accepted its copy, and the client \
                         could not verify that a send-back request is safe"
                    );
                });
                return Err(error);
            }
        };
        let readable = match target {
            // A dead letter does not pass through the retry topic.
            CopyTarget::DeadLetters => None,
            _ => Some(self.readable_retry_queues(broker).unwrap_or(0)),
        };
        Ok(is_at_position && queues.safety(readable) == SendBackSafety::Safe)
    }

    fn readable_retry_queues(&self, broker: &str) -> Option<i32> {
        readable_queues(&self.routes, &self.retry_topic, broker)
    }

    /// Sends one request, and does not follow a broker that moves: the log of another server may differ.
    async fn send_back(
        &self,
        message: &ReceivedMessage,
        to: Destination,
        master: &Peer,
        options: CallOptions,
    ) -> Result<(), OperationError> {
        let (delay_level, max_retries) =
            to.retry(message).unwrap_or((SendBack::DEAD_LETTER, JAVA_MAX_RETRIES));
        let request = SendBack {
            group: self.routes.namespace().qualify(&self.group),
            log_offset: message.log_offset(),
            delay_level,
            max_retries: Some(max_retries),
            message_id: message.message_id().into(),
            topic: self.routes.namespace().qualify(message.topic()),
            broker: message.queue().broker().into(),
        };
        operation::call(&self.transport, master, &request, Bytes::new(), options).await
    }

    /// Sends a copy to one broker after the other, until one confirms it.
    async fn copy(
        &self,
        message: &ReceivedMessage,
        target: CopyTarget,
        reason: Option<&str>,
    ) -> Result<(), SettleError> {
        let own = message.queue().shared_broker();
        let no_queues = || {
            SettleError::new(OperationError::NoRetryQueues { broker: Arc::clone(own) }, Certainty::Refused)
        };
        if !MessageCopy::is_possible(message) {
            return Err(SettleError::not_sent(no_body()));
        }
        let brokers = copy_brokers(&self.routes, message, &self.retry_topic, target);
        let mut failure: Option<SettleError> = None;
        for (broker, topic) in &brokers {
            let attempt = async {
                let permit = self
                    .windows
                    .acquire(&broker.name, message.body().len())
                    .await
                    .map_err(SettleError::not_sent)?;
                // Built while holding the permit, because each compression occupies a thread.
                let copy = MessageCopy::new(message, &self.group, self.routes.namespace()).await;
                let copy = copy.ok_or_else(|| SettleError::not_sent(no_body()))?.with_reason(reason);
                let sent = self.copy_to(&copy, broker, topic, target).await;
                permit.end(sent.as_ref().err().map(SettleError::error));
                sent
            };
            let Err(error) = attempt.await else { return Ok(()) };
            let earlier = failure.map_or(Certainty::NotSent, |failure| failure.certainty());
            failure = Some(SettleError::new(error.error().clone(), combined(earlier, error.certainty())));
        }
        Err(failure.unwrap_or_else(no_queues))
    }

    async fn copy_to(
        &self,
        copy: &MessageCopy<'_>,
        broker: &BrokerAddress,
        topic: &Arc<str>,
        target: CopyTarget,
    ) -> Result<(), SettleError> {
        let deadline = self.limit.begin();
        let options = self.limit.apply(call_options(deadline));
        let send = |peer: Peer| async move {
            let send = |target| copy.send(&self.transport, &broker.name, &peer, target, options);
            match send(target).await {
                // Dead letters normally go via the retry topic. It has no queues, so write to the dead-letter
                // topic directly.
                Err(no_queues @ OperationError::NoRetryQueues { .. })
                    if target == CopyTarget::DeadLetters =>
                {
                    let is_refused = |error: &OperationError| error.certainty() == Certainty::Refused;
                    let sent = send(CopyTarget::DeadLetterTopic).await;
                    sent.map_err(|error| if is_refused(&error) { no_queues } else { error })
                }
                sent => sent,
            }
        };
        let mut retry = BrokerRetry::new(&self.routes, topic, &broker.name, broker.peer.clone(), deadline);
        // Apache's brokers create a missing retry topic. A server that does not will not have it a moment
        // later either.
        let lacks_topic = |error: &OperationError| {
            matches!(error, OperationError::Answer { code: code::TOPIC_NOT_EXIST, .. })
        };
        let sent = retry.run_unless(lacks_topic, send).await;
        sent.map_err(|failure| SettleError::new(failure.error().clone(), failure.certainty()))
    }
}

/// Whether the broker refused the copy for a reason that may not apply to a send-back. A busy or unresponsive
/// broker is not sent more requests.
fn is_refusal(error: &OperationError) -> bool {
    match error {
        OperationError::Answer { code, remark } => StatusClass::of(*code, remark) != StatusClass::Unavailable,
        error => error.is_permanent(),
    }
}

fn no_body() -> OperationError {
    let reason = std::io::Error::other("the message has no body to copy, and cannot be sent back");
    OperationError::Unreadable { content: "record", reason: Arc::new(reason) }
}

/// Java's default. The value does not affect an explicit request for a dead letter.
const JAVA_MAX_RETRIES: i32 = 16;
