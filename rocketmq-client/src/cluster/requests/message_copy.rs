//! Sends a copy of a received message to its group's retry topic or dead-letter queue. Unlike a send-back,
//! this transfers the body.
//!
//! While the group holds a queue lock, brokers since 5.1.1 divert a retry to the dead-letter queue and still
//! report success. No request reveals such a lock. As a guard, a retry carries an invalid timer in addition
//! to its delay level. Brokers normally discard the timer of a message that has a level. Diverting removes
//! the level, so the broker then rejects the invalid timer and stores nothing (`SendMessageProcessor`,
//! `HookUtils`).
//!
//! A copy keeps the message's id, flag, born time and attempt count. Its born host is the consumer.
//!
//! A copy is compressed only if its original was, or if a broker refuses it otherwise. Apache's proxy tells
//! its gRPC consumers that every compressed body is gzip, and its Node.js client then cannot read the
//! message.

use std::{
    borrow::Cow,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use rocketmq_transport::{CallOptions, Peer, Transport};
use tokio::runtime::Handle;

use crate::{
    compatibility::Feature,
    error::operation::OperationError,
    message::{
        compression::{COMPRESSION_BITS, Compression, compress},
        namespace::Namespace,
        properties::{
            self, DEAD_LETTER_REASON, DELAY, DELAYS, DISPATCH, FIRST_POP_TIME, ORIGIN_MESSAGE_ID,
            RETRY_TOPIC, TIMER_DELAY_MS, TIMER_DELIVER_MS, UNIQ_KEY,
        },
        queue::{DEAD_LETTER_PREFIX, RETRY_PREFIX},
        received::ReceivedMessage,
    },
    protocol::{
        code,
        consume::{receipt_handle::RetryFlag, send_back::SendBack, send_copy::SendCopy},
        operation,
        produce::send::SendRequest,
        route::DEFAULT_TOPIC,
        status::{NO_SUCH_QUEUE, is_rejection},
    },
    runtime::{
        futures::boxed,
        system::{spawn_blocking, unix_millis},
        tasks::joined,
    },
};

/// A message that is ready to be sent to any broker.
#[derive(Clone, Debug)]
pub(crate) struct MessageCopy<'a> {
    message: &'a ReceivedMessage,
    /// The group and the topic both include the namespace.
    group: Cow<'a, str>,
    original_topic: Cow<'a, str>,
    body: Bytes,
    sys_flag: i32,
    /// The value of [`DEAD_LETTER_REASON`].
    reason: Option<&'a str>,
    /// Properties that replace those of the message.
    added: &'a [(&'a str, &'a str)],
}

/// Where a copy is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CopyTarget {
    /// `%RETRY%<group>`, after a delay level as in a send-back. Brokers since 5.1.1 refuse it while the group
    /// holds a queue lock.
    Retry { delay_level: i32 },
    /// `%RETRY%<group>_<topic>`, which POP reads. Brokers need a group `<group>_<topic>` for it, and create
    /// one by default.
    PopRetry { delay: Duration, next_attempt: u32 },
    /// `%DLQ%<group>`, through a send to the retry topic that exceeds the retry limit. This needs no extra
    /// permission, and creates the topic.
    DeadLetters,
    /// `%DLQ%<group>`, through a direct send. This needs send permission, and the topic must exist or be
    /// auto-created.
    DeadLetterTopic,
}

impl<'a> MessageCopy<'a> {
    /// False if the message has no body, as when it is part of a batch record that cannot be read.
    pub(crate) fn is_possible(message: &ReceivedMessage) -> bool {
        !message.body().is_empty() || message.stored_body().is_some()
    }

    /// `None` unless a copy [is possible](Self::is_possible). A body that cannot be read is copied as it was
    /// stored.
    pub(crate) async fn new(
        message: &'a ReceivedMessage,
        group: &'a str,
        namespace: &Namespace,
    ) -> Option<Self> {
        if !Self::is_possible(message) {
            return None;
        }
        let (body, sys_flag) = match message.stored_body() {
            Some(stored) => (stored.bytes.clone(), stored.sys_flag & COMPRESSION_BITS),
            None if message.was_compressed() => {
                compressed(message.body()).await.unwrap_or_else(|| (message.body().clone(), 0))
            }
            None => (message.body().clone(), 0),
        };
        let group = namespace.qualify(group);
        let original_topic = namespace.qualify(message.topic());
        Some(Self {
            message,
            group,
            original_topic,
            body,
            sys_flag,
            reason: message.property(DEAD_LETTER_REASON),
            added: &[],
        })
    }

    /// Replaces the reason of an earlier dead letter, if `reason` is given.
    pub(crate) fn with_reason(self, reason: Option<&'a str>) -> Self {
        Self { reason: reason.or(self.reason), ..self }
    }

    /// Adds `properties`, which replace those of the same names.
    #[cfg(feature = "cli")]
    pub(crate) fn with_properties(self, properties: &'a [(&'a str, &'a str)]) -> Self {
        Self { added: properties, ..self }
    }

    /// Sends the copy to `broker`, which is at `peer`. It is sent again only if it may be too large: first
    /// without its reason, and then with a compressed body.
    pub(crate) async fn send(
        &self,
        transport: &Transport,
        broker: &Arc<str>,
        peer: &Peer,
        target: CopyTarget,
        options: CallOptions,
    ) -> Result<(), OperationError> {
        let sent = self.send_body(transport, broker, peer, target, options).await;
        if self.sys_flag == 0
            && sent.as_ref().is_err_and(may_be_too_large)
            && let Some((body, sys_flag)) = compressed(&self.body).await
        {
            let smaller = Self { body, sys_flag, ..self.clone() };
            return boxed(smaller.send_body(transport, broker, peer, target, options)).await;
        }
        sent
    }

    /// Sends the body as it is. Omits the reason if that makes the copy too large.
    async fn send_body(
        &self,
        transport: &Transport,
        broker: &Arc<str>,
        peer: &Peer,
        target: CopyTarget,
        options: CallOptions,
    ) -> Result<(), OperationError> {
        let mut reason = self.reason;
        loop {
            match self.send_once(transport, broker, peer, target, reason, options).await {
                Err(error) if reason.is_some() && may_be_too_large(&error) => reason = None,
                sent => return sent,
            }
        }
    }

    async fn send_once(
        &self,
        transport: &Transport,
        broker: &Arc<str>,
        peer: &Peer,
        target: CopyTarget,
        reason: Option<&str>,
        options: CallOptions,
    ) -> Result<(), OperationError> {
        let mut request = self.request(broker, target);
        if let Some(reason) = reason {
            properties::push(request.send.properties.to_mut(), DEAD_LETTER_REASON, [reason]);
        }
        // Version 4 diverts nothing, and would leave the property in the message.
        let is_guarded = matches!(target, CopyTarget::Retry { .. })
            && !operation::server_version(transport, peer, options).await?.lacks(Feature::TIMER);
        if is_guarded {
            properties::push(request.send.properties.to_mut(), TIMER_DELIVER_MS, ["none"]);
        }
        match operation::call(transport, peer, &request, self.body.clone(), options).await {
            Ok(_) => Ok(()),
            Err(OperationError::Answer { code, remark }) if is_guarded && remark.contains(OF_TIMER) => {
                Err(OperationError::Answer { code, remark: format!("{LOCKED_OUT} ({remark})").into() })
            }
            // A retry topic that was created while the group had `retryQueueNums=0`.
            Err(OperationError::Answer { remark, .. }) if remark.contains(NO_SUCH_QUEUE) => {
                Err(OperationError::NoRetryQueues { broker: Arc::clone(broker) })
            }
            Err(error) => Err(error),
        }
    }

    fn request<'r>(&'r self, broker: &'r str, target: CopyTarget) -> SendCopy<'r> {
        let group = &*self.group;
        let attempt = self.message.attempt();
        let (topic, retries) = match target {
            CopyTarget::Retry { .. } | CopyTarget::DeadLetters => {
                (format!("{RETRY_PREFIX}{group}").into(), attempt)
            }
            CopyTarget::PopRetry { next_attempt, .. } => {
                (RetryFlag::RetryV1.topic_name(group, &self.original_topic), next_attempt.saturating_sub(1))
            }
            CopyTarget::DeadLetterTopic => (format!("{DEAD_LETTER_PREFIX}{group}").into(), attempt),
        };
        let born = self.message.born_at().duration_since(UNIX_EPOCH).unwrap_or_default();
        let send = SendRequest {
            // Access control asks for the permission to consume in this group.
            group: group.into(),
            topic,
            default_topic: DEFAULT_TOPIC.into(),
            default_topic_queue_nums: 1,
            // Queue 0 is read no matter how the topic is resized.
            queue_id: 0,
            sys_flag: self.sys_flag,
            born_timestamp: i64::try_from(born.as_millis()).unwrap_or(i64::MAX),
            flag: self.message.flag(),
            properties: self.properties(target).into(),
            reconsume_times: i32::try_from(retries).unwrap_or(i32::MAX),
            batch: false,
            broker: broker.into(),
        };
        SendCopy { send, max_retries: if target == CopyTarget::DeadLetters { 0 } else { i32::MAX } }
    }

    fn properties(&self, target: CopyTarget) -> String {
        let message = self.message;
        let mut text = String::new();
        let mut push = |name: &str, value: &str| properties::push(&mut text, name, [value]);
        let is_kept = |name: &str| is_copied(name) && self.added.iter().all(|(added, _)| *added != name);
        let kept = message.properties().filter(|(name, _)| is_kept(name));
        kept.chain(self.added.iter().copied()).for_each(|(name, value)| push(name, value));
        push(UNIQ_KEY, message.message_id());
        // A retry has exactly one of these properties, by which groups that share its topic tell whose it is.
        if matches!(target, CopyTarget::PopRetry { .. }) {
            let now = unix_millis().to_string();
            push(FIRST_POP_TIME, message.property(FIRST_POP_TIME).unwrap_or(&now));
        } else {
            push(RETRY_TOPIC, &self.original_topic);
        }
        if message.property(ORIGIN_MESSAGE_ID).is_none() {
            push(ORIGIN_MESSAGE_ID, &message.offset_message_id().to_string());
        }
        match target {
            CopyTarget::Retry { delay_level } => {
                let retries = i32::try_from(message.attempt().saturating_sub(1)).unwrap_or(i32::MAX);
                push(DELAY, &SendBack::effective_level(delay_level, retries).to_string());
            }
            CopyTarget::PopRetry { delay, .. } if delay.as_millis() > 0 => {
                push(TIMER_DELAY_MS, &delay.as_millis().to_string());
            }
            CopyTarget::PopRetry { .. } | CopyTarget::DeadLetters | CopyTarget::DeadLetterTopic => {}
        }
        text
    }
}

/// Whether a retry was refused because its group holds a queue lock.
pub(crate) fn is_locked_out(error: &OperationError) -> bool {
    matches!(error, OperationError::Answer { remark, .. } if remark.starts_with(LOCKED_OUT))
}

/// Brokers have one status for a message that is too large, and for other invalid ones.
fn may_be_too_large(error: &OperationError) -> bool {
    matches!(error, OperationError::Answer { code: code::MESSAGE_ILLEGAL, .. })
        && is_rejection(error)
        && !is_locked_out(error)
}

/// Compresses the body with the default compression settings, and returns it with its `sysFlag`. `None` if it
/// is too short for that, or does not get smaller.
async fn compressed(body: &Bytes) -> Option<(Bytes, i32)> {
    let Compression { format, min_bytes } = Compression::default();
    if body.len() < min_bytes {
        return None;
    }
    let body = body.clone();
    let compressed = joined(spawn_blocking(&Handle::current(), move || compress(&body, format)).await)??;
    Some((compressed.into(), format.sys_flag()))
}

fn is_copied(property: &str) -> bool {
    ![&DELAYS[..], &DISPATCH, &[UNIQ_KEY, RETRY_TOPIC, FIRST_POP_TIME, DEAD_LETTER_REASON], OF_THE_RECORD]
        .iter()
        .any(|names| names.contains(&property))
}

/// The prefix that is added to the remark when a broker rejects a diverted retry.
const LOCKED_OUT: &str = "the group holds a queue lock, which would make this retry a dead letter";
/// Occurs in every broker remark about an invalid or unsupported timer.
const OF_TIMER: &str = "timer message";

/// Properties that describe the original's path through its broker (`MessageConst`). They would delay or
/// divert a copy, make it a half message, or get it rejected.
const OF_THE_RECORD: &[&str] = &[
    properties::CHECK_IMMUNITY,
    properties::HALF_MESSAGE,
    properties::POP_CK,
    properties::PRODUCER_GROUP,
    properties::TIMER_DELAY_SEC,
    "INNER_BASE",
    "INNER_MULTI_QUEUE_OFFSET",
    "INNER_NUM",
    "POP_CK_OFFSET",
    "REAL_QID",
    "REAL_TOPIC",
    "TIMER_DELAY_LEVEL",
    "TIMER_DEL_UNIQKEY",
    "TIMER_DEQUEUE_MS",
    "TIMER_ENQUEUE_MS",
    "TIMER_OUT_MS",
    "TIMER_ROLL_TIMES",
    "TRANSACTION_CHECK_TIMES",
    "TRAN_PREPARED_QUEUE_OFFSET",
    "WAIT",
    "__CRC32#",
    "__transactionId__",
];
