//! The immutable parameters of one send.

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use rocketmq_transport::{Code, RequestDeadline};
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::{
    cluster::brokers::{response_time::ResponseTime, send_window::HEADER_BYTES},
    message::{Message, UniqueKey, queue::MessageQueue},
    producer::{
        policy::{
            load_shedding,
            options::SendOptions,
            plan,
            retry::{Duplicates, WhenUnreachable},
        },
        state::ProducerState,
    },
    protocol::{code, operation::Operation, produce::send::SendRequest},
};

/// What to send, and with which settings. It does not change during the send.
pub(crate) struct SendSpec<'p> {
    pub(crate) producer: &'p ProducerState,
    pub(crate) message: Message,
    pub(crate) message_id: UniqueKey,
    pub(crate) kind: MessageKind,
    /// The queue that the caller has chosen.
    pub(crate) queue: Option<MessageQueue>,
    /// The name of the broker to try first. `None` means round-robin.
    pub(crate) first_broker: Option<Arc<str>>,
    pub(crate) began: Instant,
    pub(crate) deadline: RequestDeadline,
    pub(crate) duplicates: Duplicates,
    pub(crate) when_unreachable: WhenUnreachable,
    /// The time after which an attempt may be hedged. [`Duration::MAX`] unless the application has set it.
    pub(crate) attempt_timeout: Duration,
    /// The maximum number of requests, if the application has set it.
    pub(crate) attempts: Option<u32>,
    /// Makes a shutdown wait for the send. `None` for messages from the batcher, which hold their own tokens.
    pub(crate) in_progress: Option<TaskTrackerToken>,
}

/// The kind of message that a send carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageKind {
    Single,
    /// No response is requested.
    Oneway,
    /// The body contains several messages.
    Batch,
    /// The message belongs to a transaction.
    Half,
    /// The sender waits for a reply to the message.
    Request,
    /// The broker forwards the message to the requester's client.
    Reply,
    /// A broker has stored the message before, so only the target's limits apply to it.
    #[cfg_attr(not(feature = "cli"), expect(dead_code, reason = "only rmq makes copies"))]
    Copy,
    /// A `Copy` whose body is already compressed with zlib.
    #[cfg_attr(not(feature = "cli"), expect(dead_code, reason = "only rmq makes copies"))]
    ZlibCopy,
}

impl<'p> SendSpec<'p> {
    /// A plain send that begins now. Inlined, so that it is created in place.
    #[inline(always)]
    pub(crate) fn new(producer: &'p ProducerState, mut message: Message, options: SendOptions) -> Self {
        producer.client.ensure_running();
        let began = Instant::now();
        let settings = &producer.settings;
        if settings.start_deliver_time {
            message.use_start_deliver_time();
        }
        Self {
            producer,
            message,
            message_id: producer.keys.next(began),
            kind: MessageKind::Single,
            queue: options.queue,
            first_broker: None,
            began,
            deadline: options.deadline.unwrap_or_else(|| RequestDeadline::from(began, settings.timeout)),
            duplicates: options.duplicates.unwrap_or(settings.duplicates),
            when_unreachable: options.when_unreachable.unwrap_or(settings.when_unreachable),
            attempt_timeout: options.attempt_timeout.unwrap_or(settings.attempt_timeout),
            attempts: options.attempts.map(NonZeroU32::get).or(settings.attempts),
            // Taken before `is_shut_out` is checked, so that a later shutdown waits for this send.
            in_progress: Some(producer.member.begin()),
        }
    }

    /// Whether a shutdown prevents the send from starting. Messages that the batcher has accepted are still
    /// sent.
    pub(super) fn is_shut_out(&self) -> bool {
        self.producer.member.is_closed() && self.in_progress.is_some()
    }

    /// Whether this sends submitted messages with keys, so that its queue's later messages wait for it.
    pub(super) const fn is_ordered(&self) -> bool {
        self.in_progress.is_none() && self.queue.is_some()
    }

    /// Whether the send fails unless the broker has flushed and replicated the message as configured. A
    /// request is confirmed by its reply, and a reply has been delivered before it is stored.
    pub(super) const fn needs_durability(&self) -> bool {
        matches!(
            self.kind,
            MessageKind::Single
                | MessageKind::Batch
                | MessageKind::Half
                | MessageKind::Copy
                | MessageKind::ZlibCopy
        ) && !self.producer.settings.accepts_not_durable
    }

    /// Whether the settings allow another attempt after one that has stored a copy.
    pub(super) fn may_repeat(&self) -> bool {
        self.duplicates == Duplicates::Allow && self.attempts != Some(1)
    }

    /// The duplicates policy for hedged requests, which can be stricter than the policy for retries.
    #[inline]
    pub(super) fn hedging(&self) -> Duplicates {
        // A recall reaches only one copy of a timer message, and brokers would commit both copies of a half
        // message. So these are only hedged if the application has asked for it.
        let is_costly = self.kind == MessageKind::Half || self.message.has_timer();
        if is_costly && self.attempt_timeout == Duration::MAX { Duplicates::Forbid } else { self.duplicates }
    }

    /// How long the send may stay in a wait queue before it gives way to newer sends. It joins at `now`, with
    /// this time `remaining`.
    #[inline]
    pub(super) fn patience(&self, latest: &ResponseTime, now: Instant, remaining: Duration) -> Duration {
        if self.is_ordered() {
            // An ordered send keeps its place, because its failure would pause its keys.
            return Duration::MAX;
        }
        // The deadline's own budget may include time that the application spent before the send.
        let budget = if now == self.began { remaining } else { self.deadline.remaining(self.began) };
        load_shedding::patience(latest.nanos_for(self.request_bytes()), budget, remaining)
    }

    /// The approximate size of the request, before compression.
    #[inline]
    pub(super) fn request_bytes(&self) -> u64 {
        (self.message.body().len() + HEADER_BYTES) as u64
    }

    /// Whether there is time for another attempt, and the producer still runs.
    pub(super) fn may_continue(&self, now: Instant) -> bool {
        plan::is_worth_starting(self.deadline.remaining(now)) && !self.producer.member.is_stopped()
    }

    /// The request code.
    pub(super) fn code(&self) -> Code {
        if self.kind == MessageKind::Reply { code::SEND_REPLY_MESSAGE_V2 } else { SendRequest::CODE }
    }
}
