//! The state of one send.

use std::{mem, num::NonZeroU32, sync::Arc, time::Duration};

use rocketmq_transport::{Code, Permit, RequestDeadline, Stage, StageClock};
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{exchange::StoredResponse, open_attempt::OpenAttempt};
use crate::{
    cluster::routes::PublishRoute,
    error::operation::PeerFailure,
    message::{
        Message, MessageError, PlainProperties, UniqueKey,
        properties::{self, INSTANCE_ID, WAIT_FOR_STORE},
        queue::MessageQueue,
        validate,
    },
    producer::{
        outcome::{
            attempts::{Attempt, Attempts},
            error::{FailedSend, SendError, SendReport},
            error_kind::SendErrorKind,
            receipt::ReceiptDetails,
        },
        policy::{
            options::SendOptions,
            retry::{Decision, Duplicates, WhenUnreachable},
            select::TriedBrokers,
        },
        state::ProducerState,
    },
    protocol::{
        code,
        operation::Operation,
        produce::{batch, send::SendRequest},
    },
    runtime::system::unix_time,
};

/// The state of one send.
pub(crate) struct SendState<'p> {
    pub(crate) producer: &'p ProducerState,
    pub(crate) message: Message,
    pub(crate) message_id: UniqueKey,
    pub(crate) kind: MessageKind,
    /// The format of a body that was compressed, as bits of `sysFlag`.
    pub(crate) compressed: i32,
    /// Whether the producer had accepted the message before this send began, so that a shutdown waits for it.
    pub(crate) is_accepted: bool,
    /// Whether the later messages of its queue wait until it has ended.
    pub(crate) is_ordered: bool,
    /// Whether it is a batch of messages with different sharding keys.
    pub(crate) has_several_keys: bool,
    /// Whether it is a batch that the producer splits if a broker refuses its size.
    pub(crate) may_be_split: bool,
    /// The requested queue.
    pub(crate) queue: Option<MessageQueue>,
    /// The name of the broker for the first attempt. Without one, it is the next in turn.
    pub(crate) first_broker: Option<Arc<str>>,
    pub(crate) deadline: RequestDeadline,
    pub(crate) duplicates: Duplicates,
    pub(crate) when_unreachable: WhenUnreachable,
    /// How long an attempt runs alone at most.
    pub(crate) attempt_timeout: Duration,
    /// The maximum number of requests.
    pub(crate) limit: u32,
    /// Whether the application has chosen that number.
    pub(super) is_limit_set: bool,
    /// The number of requests so far, with the attempts that have not ended.
    pub(crate) made: u32,
    /// The latest attempt, until it ends or is overdue.
    pub(super) current: Option<OpenAttempt<'p>>,
    /// What follows the attempt that has failed last.
    pub(super) decision: Option<Decision>,
    pub(crate) attempts: Attempts,
    pub(crate) tried: TriedBrokers,
    /// The response of the broker that has stored the message.
    pub(crate) stored: Option<StoredResponse>,
    /// Whether the failure of an attempt suggests that the route is outdated.
    pub(crate) is_route_suspect: bool,
    /// Whether the message was sent once more because its broker was going away.
    pub(crate) is_resent: bool,
    /// Whether a request after a refusal was planned as the last one before the deadline.
    pub(super) has_had_last_request: bool,
    /// The name servers that had not returned a route by the deadline.
    pub(crate) name_servers: Option<Box<[PeerFailure]>>,
    pub(crate) clock: StageClock,
    /// The last reading of the clock: at the start, and after each wait.
    pub(crate) now: Instant,
    pub(crate) in_progress: TaskTrackerToken,
}

/// The kind of message that a send carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageKind {
    Single,
    /// The body has several messages.
    Batch,
    /// The message belongs to a transaction.
    Half,
    /// The sender waits for a reply to the message.
    Request,
    /// The broker passes the message on to the client of a requester.
    Reply,
}

impl MessageKind {
    /// Sets what the header has for messages of this kind.
    #[inline]
    pub(crate) const fn mark(self, header: &mut SendRequest<'_>) {
        match self {
            Self::Single | Self::Request | Self::Reply => {}
            Self::Batch => header.batch = true,
            Self::Half => header.sys_flag = SendRequest::HALF_MESSAGE,
        }
    }

    /// The code of the requests that carry the message.
    pub(crate) const fn code(self) -> Code {
        match self {
            Self::Single | Self::Batch | Self::Half | Self::Request => SendRequest::CODE,
            Self::Reply => code::SEND_REPLY_MESSAGE_V2,
        }
    }
}

/// When a message counts as sent.
#[derive(Clone, Copy)]
pub(super) enum SendMode {
    /// When a broker has confirmed that it has stored the message.
    Confirmed,
    /// When a socket has accepted the last byte.
    Oneway,
}

/// What each attempt of a send is made from.
pub(super) struct Outgoing {
    /// Replaced when it turns out to be outdated.
    pub(super) route: Arc<PublishRoute>,
    /// The place of the send in the rotation over the queues.
    pub(super) turn: u64,
    pub(super) prepared: Prepared,
    pub(super) mode: SendMode,
}

/// The parts of a request that are the same in all attempts.
pub(crate) struct Prepared {
    /// The encoded properties. `None` if they are the plain ones.
    pub(crate) properties: Option<String>,
    pub(crate) plain_properties: PlainProperties,
    pub(crate) born_timestamp: i64,
    /// The memory of a body that is kept for a retry.
    _retained: Option<Permit>,
}

impl<'p> SendState<'p> {
    /// Begins a send. Inlined, so that the state is created in place and not copied.
    #[inline(always)]
    pub(crate) fn new(producer: &'p ProducerState, message: Message, options: SendOptions) -> Self {
        producer.client.ensure_running();
        let now = Instant::now();
        let settings = &producer.settings;
        let attempts = options.attempts.map(NonZeroU32::get).or(settings.attempts);
        Self {
            producer,
            message,
            message_id: producer.keys.next(now),
            kind: MessageKind::Single,
            compressed: 0,
            is_accepted: false,
            is_ordered: false,
            has_several_keys: false,
            may_be_split: false,
            queue: options.queue,
            first_broker: None,
            deadline: options.deadline.unwrap_or_else(|| RequestDeadline::from(now, settings.timeout)),
            duplicates: options.duplicates.unwrap_or(settings.duplicates),
            when_unreachable: options.when_unreachable.unwrap_or(settings.when_unreachable),
            attempt_timeout: options.attempt_timeout.unwrap_or(settings.attempt_timeout),
            limit: attempts.unwrap_or(DEFAULT_ATTEMPTS),
            is_limit_set: attempts.is_some(),
            made: 0,
            current: None,
            decision: None,
            attempts: Attempts::default(),
            tried: TriedBrokers::default(),
            stored: None,
            is_route_suspect: false,
            is_resent: false,
            has_had_last_request: false,
            name_servers: None,
            clock: StageClock::start(Stage::Route, now),
            now,
            // Taken before `prepare` checks whether the producer is closed, so that a later shutdown waits for this
            // send.
            in_progress: producer.member.begin(),
        }
    }

    /// The error for messages that cannot be sent together.
    pub(crate) fn refuse_batch(
        producer: &'p ProducerState,
        messages: &[Message],
        options: SendOptions,
        error: MessageError,
    ) -> SendError {
        let topic = messages.first().map_or_else(|| "".into(), |first| first.shared_topic().clone());
        Self::new(producer, Message::new(topic, ""), options).fail(SendErrorKind::InvalidMessage(error))
    }

    /// Checks everything that can be refused without a request. The topic of a cached `route` was checked before.
    pub(crate) fn prepare(&mut self, route: Option<&PublishRoute>) -> Result<Prepared, SendErrorKind> {
        if self.producer.member.is_closed() && !self.is_accepted {
            return Err(SendErrorKind::Closed);
        }
        if self.producer.settings.start_deliver_time {
            self.message.use_start_deliver_time();
        }
        let max = self.producer.settings.max_message_size;
        let namespace = self.producer.client.routes.namespace();
        let checked = match route {
            Some(_) => Ok(()),
            None => validate::topic(&namespace.qualify(self.message.topic())),
        };
        checked.and_then(|()| self.message.check_content(max)).map_err(SendErrorKind::InvalidMessage)?;
        if let Some(queue) = self.queue.as_ref().filter(|queue| queue.topic() != self.message.topic()) {
            return Err(SendErrorKind::NoSuchQueue(queue.clone()));
        }
        if self.deadline.is_expired(self.now) {
            return Err(SendErrorKind::DeadlineExpired);
        }
        let bytes = self.message.body().len() as u64;
        let retained = (self.limit > 1).then(|| self.producer.client.transport.retain(bytes)).transpose();
        let mut properties = self.message.encode_properties(&self.message_id);
        if let Some(namespace) = namespace.name() {
            let encoded = properties.get_or_insert_with(|| self.message_id.as_property().to_owned());
            properties::push(encoded, INSTANCE_ID, [namespace]);
        }
        // Java's replies do not have it.
        if let Some(encoded) = properties.as_mut().filter(|_| self.kind != MessageKind::Reply) {
            encoded.push_str(WAIT_FOR_STORE);
        }
        let plain_properties = PlainProperties::new(&self.message_id);
        if self.kind == MessageKind::Batch {
            let encoded = properties.as_deref().unwrap_or_else(|| plain_properties.as_str());
            properties = Some(batch::header_properties(encoded, &self.message_id));
        }
        let born = unix_time();
        Ok(Prepared {
            properties,
            plain_properties,
            born_timestamp: i64::try_from(born.as_millis()).unwrap_or(i64::MAX),
            _retained: retained.map_err(SendErrorKind::QueueSaturated)?,
        })
    }

    /// The failure of the last attempt, with which the send ends.
    pub(crate) fn last_failure(&self) -> SendErrorKind {
        let failure = self.attempts.last().and_then(Attempt::error);
        // While the first attempt is still open, no further one may be possible although none has failed.
        failure.cloned().unwrap_or(SendErrorKind::DeadlineExpired)
    }

    /// Takes the attempt that has just begun.
    #[inline]
    pub(super) fn take_current(&mut self) -> OpenAttempt<'p> {
        self.current.take().expect("an attempt has begun")
    }

    /// Ends a send that has succeeded. Returns the queue of the last attempt as well. Inlined for the same reason as
    /// [`new`](Self::new).
    #[inline(always)]
    pub(crate) fn succeed(&mut self) -> (ReceiptDetails, MessageQueue) {
        self.clock.stop(self.now);
        let attempts = self.attempts.take_list();
        let last = attempts.as_slice().last().expect("a send that succeeds has made an attempt");
        let queue = last.queue.clone();
        let (message_id, budget) = (self.message_id, self.deadline.budget());
        (ReceiptDetails { message_id, attempts, clock: self.clock, budget }, queue)
    }

    /// Ends a send that has failed, and logs it.
    #[cold]
    pub(crate) fn fail(&mut self, kind: SendErrorKind) -> SendError {
        let now = Instant::now();
        if let SendErrorKind::QueueSaturated(_) = kind {
            self.clock.enter(Stage::Admission, now);
        }
        self.clock.stop(now);
        let addresses = self.producer.client.routes.addresses();
        let failures = self.attempts.list().iter().filter_map(Attempt::transport_error);
        let announced = failures.rev().find_map(|error| addresses.announced(error));
        let error = SendError::new(SendReport {
            kind,
            request: self.kind.code(),
            topic: self.message.shared_topic().clone(),
            message_id: self.message_id,
            index: 0,
            bytes: self.message.body().len(),
            attempts: mem::take(&mut self.attempts),
            name_servers: self.name_servers.take().unwrap_or_default().into(),
            announced,
            clock: self.clock,
            budget: self.deadline.budget(),
            message: None,
        });
        if let Some(max_bytes) = error.smaller_batch().filter(|_| self.may_be_split) {
            self.producer.batcher.size_limit.lower(max_bytes, self.producer.member.group());
            return error;
        }
        // Such a batch has only found out the type of its topic, and is repeated key by key.
        if !(self.has_several_keys && error.kind().requires_key() == Some(true)) {
            let client = &self.producer.client;
            let client_stalled = match error.kind() {
                SendErrorKind::DeadlineExpired => client.transport.stalled_since(now - error.elapsed()),
                _ => None,
            };
            client.log.record(FailedSend { error: error.clone(), client_stalled });
        }
        error
    }
}

/// The maximum number of requests of a send, besides those that busy brokers refuse.
pub(crate) const DEFAULT_ATTEMPTS: u32 = 3;
