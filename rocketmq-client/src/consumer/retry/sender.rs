//! Hands a failed message to a broker, as a retry or a dead letter.
//!
//! A send-back names a position in the log of one server, which copies whatever is there to a queue of its choice. It is used only where
//! the position and the queue are known to be right, and no replica can be elected without it. Otherwise, and after it has failed, the client sends a copy to any broker.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_transport::{Certainty, Peer, RequestDeadline, Transport};
use tokio::time::Instant;

use super::{
    copy_brokers::{copy_brokers, readable_queues},
    group_settings::GroupSettings,
};
use crate::{
    address::broker::BrokerAddress,
    cluster::{
        message_copy::{CopyTarget, MessageCopy},
        retry::{BrokerRetry, call_options, combined},
        retry_queues::{RetryQueues, SendBackSafety},
        routes::Routes,
    },
    consumer::error::SettleError,
    core::ClientCore,
    error::operation::OperationError,
    message::{
        queue::RETRY_PREFIX,
        received::{ReceivedMessage, Storage},
    },
    protocol::{
        code,
        consume::send_back::SendBack,
        operation,
        status::{NOT_WRITABLE, is_rejection},
    },
};

/// Stores the failed messages of one consumer. It does not keep its client alive.
#[derive(Debug)]
pub(crate) struct RetrySender {
    transport: Transport,
    routes: Routes,
    group: Arc<str>,
    retry_topic: Arc<str>,
    timeout: Duration,
    settings: GroupSettings,
}

/// A message that the application has not processed.
#[derive(Debug)]
pub(crate) struct FailedMessage<'a> {
    pub(crate) message: &'a ReceivedMessage,
    /// The server that has delivered it. It may be a replica, or a master that has been replaced since.
    pub(crate) server: Peer,
    /// False if the log of the broker may no longer have it at its position, because the queue was truncated.
    pub(crate) is_in_log: bool,
}

/// What becomes of a failed message.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Destination {
    /// Another attempt through `%RETRY%<group>`, or a dead letter after attempt `max_attempts`. Without a delay, it grows with each attempt.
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
        (message.attempt() < max_attempts)
            .then(|| (level, i32::try_from(max_attempts - 1).unwrap_or(i32::MAX)))
    }
}

impl RetrySender {
    pub(crate) fn new(client: Arc<ClientCore>, group: Arc<str>) -> Self {
        Self {
            transport: client.transport.clone(),
            routes: client.routes.clone(),
            retry_topic: format!("{RETRY_PREFIX}{group}").into(),
            settings: GroupSettings::new(Arc::clone(&group)),
            timeout: DEFAULT_TIMEOUT,
            group,
        }
    }

    /// Sets the time for a send-back. A copy has the same time again.
    pub(crate) fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Succeeds once a broker has confirmed a copy that the group will receive, or a dead letter. A lost response can cause a second copy.
    pub(crate) async fn send(&self, failed: FailedMessage<'_>, to: Destination) -> Result<(), SettleError> {
        // Boxed, so that the futures of the handlers stay small.
        Box::pin(self.store(&failed, to)).await
    }

    /// Stores a copy that the POP consumers of the group receive after `delay`, as attempt `next_attempt`.
    pub(crate) async fn send_to_pop(
        &self,
        message: &ReceivedMessage,
        delay: Duration,
        next_attempt: u32,
    ) -> Result<(), SettleError> {
        Box::pin(self.copy(message, CopyTarget::PopRetry { delay, next_attempt }, None)).await
    }

    async fn store(&self, failed: &FailedMessage<'_>, to: Destination) -> Result<(), SettleError> {
        let (message, deadline) = (failed.message, RequestDeadline::after(self.timeout));
        let target = match to.retry(message) {
            Some((delay_level, _)) => CopyTarget::Retry { delay_level },
            None => CopyTarget::DeadLetters,
        };
        if !self.has_valid_position(failed) {
            return self.copy(message, target, None).await;
        }
        let queues = self.retry_queues(failed, None, deadline).await;
        match self.safety(message, queues, target, deadline).await {
            // A broker confirms a send-back before any replica has it, whatever its settings.
            SendBackSafety::Safe if !self.has_replicas(message) => {
                if let Err(error) = self.send_back(failed, to, deadline).await {
                    return self.copy(message, target, Some(error)).await;
                }
                // The settings may have changed since they were read.
                if queues.is_cheap_to_read {
                    let queues = self.retry_queues(failed, Some(Instant::now()), deadline).await;
                    if self.safety(message, queues, target, deadline).await == SendBackSafety::Unsafe {
                        return self.copy(message, target, None).await;
                    }
                }
                Ok(())
            }
            SendBackSafety::Unsafe => self.copy(message, target, None).await,
            SendBackSafety::Safe | SendBackSafety::Unknown => match self.copy(message, target, None).await {
                // No copy can carry this message. With the default settings, a send-back does.
                Err(error) if is_rejection(error.error()) || message.body().is_empty() => {
                    self.send_back(failed, to, RequestDeadline::after(self.timeout)).await
                }
                copied => copied,
            },
        }
    }

    /// Whether the master of its broker has the message, and no other one, at its position in the log.
    fn has_valid_position(&self, FailedMessage { message, server, is_in_log }: &FailedMessage<'_>) -> bool {
        let master = |topic| self.routes.master(topic, message.queue().broker());
        let master = master(message.queue().topic()).or_else(|| master(message.topic()));
        *is_in_log && message.storage() == Storage::OwnRecord && master.as_ref() == Some(server)
    }

    fn has_replicas(&self, message: &ReceivedMessage) -> bool {
        let topics = [message.topic(), message.queue().topic()];
        topics.iter().any(|topic| !self.routes.replicas(topic, message.queue().broker()).is_empty())
    }

    async fn retry_queues(
        &self,
        failed: &FailedMessage<'_>,
        not_before: Option<Instant>,
        deadline: RequestDeadline,
    ) -> RetryQueues {
        let group = self.routes.namespace().qualify(&self.group);
        let read = RetryQueues::read(&self.transport, &failed.server, &group, call_options(deadline));
        self.settings.get(failed.message.queue().shared_broker(), not_before, read).await
    }

    async fn safety(
        &self,
        message: &ReceivedMessage,
        queues: RetryQueues,
        target: CopyTarget,
        deadline: RequestDeadline,
    ) -> SendBackSafety {
        if target == CopyTarget::DeadLetters {
            return queues.safety(None);
        }
        let readable = || readable_queues(&self.routes, &self.retry_topic, message.queue().broker());
        if readable().is_none() {
            // The first heartbeat of the group has only just created the topic. Without its route, a copy is sent.
            drop(self.routes.whole(&self.retry_topic, deadline.capped(MAX_LOOKUP), |_| false).await);
        }
        let safety = queues.safety(Some(readable().unwrap_or(0)));
        if safety == SendBackSafety::Unsafe {
            self.routes.request_refresh(&self.retry_topic);
        }
        safety
    }

    /// Sends one request, and does not follow a broker that moves: the log of another server may differ.
    async fn send_back(
        &self,
        FailedMessage { message, server, .. }: &FailedMessage<'_>,
        to: Destination,
        deadline: RequestDeadline,
    ) -> Result<(), SettleError> {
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
        let sent =
            operation::call(&self.transport, server, &request, Bytes::new(), call_options(deadline)).await;
        sent.map_err(|error| SettleError::new(error.clone(), error.certainty()))
    }

    /// Sends a copy to one broker after the other, until one confirms it. `failure` is that of a send-back.
    async fn copy(
        &self,
        message: &ReceivedMessage,
        target: CopyTarget,
        mut failure: Option<SettleError>,
    ) -> Result<(), SettleError> {
        let own = message.queue().shared_broker();
        let no_queues = || {
            SettleError::new(OperationError::NoRetryQueues { broker: Arc::clone(own) }, Certainty::Refused)
        };
        let Some(copy) = MessageCopy::new(message, &self.group, self.routes.namespace()).await else {
            return Err(failure.unwrap_or_else(|| SettleError::new(no_body(), Certainty::NotSent)));
        };
        let mut brokers = copy_brokers(&self.routes, message, &self.retry_topic, target);
        if let Some(failure) = &failure {
            // A broker that an operator has closed for writing would still take an ordinary send.
            brokers.retain(|(broker, _)| broker.name != *own || !is_closed(failure.error()));
            brokers.sort_by_key(|(broker, _)| broker.name == *own);
        }
        let deadline = RequestDeadline::after(self.timeout);
        for (index, (broker, topic)) in brokers.iter().enumerate() {
            // A silent broker leaves time for the next one.
            let share = if index + 1 < brokers.len() { 2 } else { 1 };
            let deadline = deadline.capped_at(Instant::now() + deadline.remaining(Instant::now()) / share);
            let Err(error) = self.copy_to(&copy, (broker, topic), target, deadline).await else {
                return Ok(());
            };
            let earlier = failure.map_or(Certainty::NotSent, |failure| failure.certainty());
            failure = Some(SettleError::new(error.error().clone(), combined(earlier, error.certainty())));
        }
        Err(failure.unwrap_or_else(no_queues))
    }

    async fn copy_to(
        &self,
        copy: &MessageCopy<'_>,
        (broker, topic): (&BrokerAddress, &Arc<str>),
        target: CopyTarget,
        deadline: RequestDeadline,
    ) -> Result<(), SettleError> {
        let send = |peer: Peer| async move {
            let send =
                |target| copy.send(&self.transport, (&broker.name, &peer), target, call_options(deadline));
            match send(target).await {
                // A retry topic without queues leads to no dead letter either.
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
        let sent = retry.run(send).await;
        sent.map(drop).map_err(|failure| SettleError::new(failure.error().clone(), failure.certainty()))
    }
}

fn is_closed(error: &OperationError) -> bool {
    matches!(error, OperationError::Answer { code: code::NO_PERMISSION, remark } if remark.contains(NOT_WRITABLE))
}

fn no_body() -> OperationError {
    let reason = std::io::Error::other("it has no body to copy, and its broker cannot take it back");
    OperationError::Unreadable { content: "record", reason: Arc::new(reason) }
}

/// As for a send-back in Java.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_LOOKUP: Duration = Duration::from_secs(1);
/// Java's default. A dead letter is made whatever the count.
const JAVA_MAX_RETRIES: i32 = 16;
