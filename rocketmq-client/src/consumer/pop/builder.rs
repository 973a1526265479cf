//! The settings of a consumer.

use std::{fmt, sync::Arc, time::Duration};

use rocketmq_transport::Excerpt;
use tracing::Span;

use super::{
    settle::{MAX_INVISIBLE_TIME, MIN_INVISIBLE_TIME},
    source::DeliveryOrder,
};
use crate::{
    cluster::time_limit::TimeLimit,
    consumer::{
        delivery::retry::{DelayLimit, RetryPolicy},
        filter::MessageFilter,
        settings::{ConsumerSettings, check},
    },
    core::ClientCore,
    error::build::BuildError,
    message::{
        queue::RETRY_PREFIX,
        received::{CorruptMessage, ReceivedMessage},
        validate,
    },
    protocol::consume::pop::StartPosition,
};

/// The settings of a [`PopConsumer`](crate::PopConsumer), returned by [`Client::pop_consumer`](crate::Client::pop_consumer).
#[derive(Clone)]
#[must_use]
pub struct PopConsumerBuilder {
    pub(super) client: Arc<ClientCore>,
    pub(super) common: ConsumerSettings,
    pub(super) start: StartPosition,
    pub(super) order: DeliveryOrder,
    pub(super) invisible_time: Duration,
    pub(super) ack_limit: TimeLimit,
    pub(super) retry: RetryPolicy,
    pub(super) on_expired: Option<OnExpired>,
}

/// A function of the application for messages whose invisible time has ended too early.
pub(super) type OnExpired = Arc<dyn Fn(&ReceivedMessage) + Send + Sync>;

impl PopConsumerBuilder {
    pub(crate) fn new(client: Arc<ClientCore>, group: Arc<str>, topic: Arc<str>) -> Self {
        let mut common = ConsumerSettings::new(&client, group, topic, 32);
        let mut retry = RetryPolicy::new(DelayLimit::ThreeDays);
        common.process_timeout = Duration::MAX;
        retry.set_delays(RETRY_DELAYS.map(Duration::from_secs));
        Self {
            common,
            client,
            start: StartPosition::Latest,
            order: DeliveryOrder::Any,
            invisible_time: Duration::from_secs(60),
            ack_limit: TimeLimit::Silence,
            retry,
            on_expired: None,
        }
    }

    /// Sets which messages are received. Default: all.
    pub fn filter(mut self, filter: MessageFilter) -> Self {
        self.common.filter = filter;
        self
    }

    /// Sets where the group begins if it has not consumed the topic before. Default [`StartPosition::Latest`].
    ///
    /// If another queue of the topic has an offset, or a broker cannot be asked, a queue begins at its first message in any case.
    pub const fn start(mut self, start: StartPosition) -> Self {
        self.start = start;
        self
    }

    /// Receives the messages of each queue in their order. A message is delivered after the one before it in its queue was acked or became
    /// a dead letter, so a message that is returned keeps its queue waiting. Different queues do not wait for each other. Needs brokers of
    /// version 5.1.1 or later.
    ///
    /// All consumers of a group must have this setting. Messages that belong together are sent to the same queue with
    /// a [sharding key](crate::Message::with_sharding_key). Those of a batch that its topic stores as one record are delivered together.
    ///
    /// A message that waits in the consumer is kept invisible, so its delivery has nearly the whole [invisible time](Self::invisible_time).
    ///
    /// Each queue has a request of its own, for as many messages as the application takes of it in a second, and at most 32. They follow each
    /// other without waiting for the broker to confirm their acks, so a crash can repeat several, in their order. If
    /// [`max_buffered`](Self::max_buffered) is set, a request has no more than the queue's share of it.
    pub const fn ordered(mut self) -> Self {
        self.order = DeliveryOrder::PerQueue;
        self
    }

    /// Sets how long a message is kept from other consumers after its delivery. If it is not acked by then, it is delivered again. Default
    /// 60 s, at least 5 s, at most 3 days.
    ///
    /// A buffered message is no longer handed out once less than a tenth of this time and less than 3 s are
    /// left, because its ack could be late. In an ordered consumer, each delivery has about 85 % of this time
    /// or more.
    pub const fn invisible_time(mut self, time: Duration) -> Self {
        self.invisible_time = time;
        self
    }

    /// Waits for the topic if it does not exist yet, with a warning a minute. By default, a missing topic is an error of `receive`.
    ///
    /// The topic is looked up every 3 s. A new group then begins at its first message, also with [`StartPosition::Latest`].
    pub const fn wait_for_topic(mut self) -> Self {
        self.common.wait_for_topic = true;
        self
    }

    /// Sets how long a broker without messages holds a request. Default 15 s, at most 30 s.
    pub const fn poll_time(mut self, time: Duration) -> Self {
        self.common.poll_time = time;
        self
    }

    /// Sets the time limit of an ack, and of the other operations on a [`Delivery`](crate::Delivery). A dead letter has it at each broker.
    ///
    /// By default they wait for a slow broker, and end when it has been silent for 5 s.
    pub const fn ack_timeout(mut self, timeout: Duration) -> Self {
        self.ack_limit = TimeLimit::Call(timeout);
        self
    }

    /// Sets the [attempt](ReceivedMessage::attempt) from which a failure makes a message a dead letter. Default 16, at least 1.
    ///
    /// The consumer then copies it to the topic `%DLQ%<group>` and acks it. Failures are an error or a panic in
    /// [`PopConsumer::run`](crate::PopConsumer::run), [`Delivery::retry_after`](crate::Delivery::retry_after), a delivery that is dropped without
    /// an ack, and a message that [cannot be read](Self::on_unreadable). A dropped one is moved when this consumer receives it again.
    ///
    /// Brokers also count deliveries that never reach the application, such as those in the buffer of a process that crashes. Such a
    /// message is still handed out, so its attempt can exceed this number.
    #[doc(alias("retry", "DLQ"))]
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.retry.max_attempts = Some(attempts);
        self
    }

    /// Sets when [`PopConsumer::run`](crate::PopConsumer::run) has a message delivered again after a failure in its first attempt, its second one, and
    /// so on. The last delay repeats. 1 to 1,024 delays of at most 3 days each.
    ///
    /// Default, as in the Java client: 10 s, 30 s, 1 to 10 min in steps of one, 20 min, 30 min, 1 h, 2 h. Brokers can be some seconds late.
    #[doc(alias = "backoff")]
    pub fn retry_delays(mut self, delays: impl IntoIterator<Item = Duration>) -> Self {
        self.retry.set_delays(delays);
        self
    }

    /// Sets after which time [`PopConsumer::run`](crate::PopConsumer::run) stops a handler, and counts its message as failed. Default
    /// [`Duration::MAX`], which means never.
    pub const fn process_timeout(mut self, timeout: Duration) -> Self {
        self.common.process_timeout = timeout;
        self
    }

    /// Sets how many messages are requested before the application receives them. Default 32, and more while a broker has a backlog and
    /// the application keeps up: as many as it takes in four round trips, and at most 1,024 for each broker. If it then slows down, those
    /// beyond 32 go back to their brokers within 5 s. A number that is set covers those too, and from 64 on allows several requests at once.
    ///
    /// Messages wait in the buffer during their invisible time. So use few if the application takes long for each. With fewer than the
    /// topic has brokers, or queues in an ordered consumer, each of those that was quiet can bring one further message.
    #[doc(alias("prefetch", "backpressure"))]
    pub const fn max_buffered(mut self, messages: usize) -> Self {
        self.common.set_max_buffered(messages);
        self
    }

    /// Sets the number of bytes from which no more messages are requested. Default 16 MiB.
    ///
    /// It covers the buffer and the responses in flight, the first ones included. Responses to requests that a broker has held, or that are much
    /// longer than the last one, can exceed it.
    ///
    /// Bodies and properties count as they are stored. A compressed body is decompressed when its message is handed out.
    ///
    /// A request is sized by the last response. If messages suddenly get much larger, one response can have
    /// up to 32 of them.
    pub const fn max_buffered_bytes(mut self, bytes: usize) -> Self {
        self.common.limits.bytes = bytes;
        self
    }

    /// Sets the maximum length of a compressed body after its decompression. Default 32 MiB, at least 1. A message with a longer one is
    /// [unreadable](Self::on_unreadable). Bodies that are not compressed are limited by the length of a frame only.
    pub const fn max_body_bytes(mut self, bytes: usize) -> Self {
        self.common.decode.max_body_bytes = bytes;
        self
    }

    /// Sets how many messages this consumer delivers in a second. Default: no limit. At least 1.
    ///
    /// [`set_max_rate`](crate::MessageConsumer::set_max_rate) has the rules, and changes the limit while the consumer runs.
    #[doc(alias("rate limit", "rate_limit", "throttle", "pullInterval"))]
    pub const fn max_rate(mut self, per_second: u32) -> Self {
        self.common.max_rate = Some(per_second);
        self
    }

    /// Sets a function that is called for each delivery of a message that cannot be read. Default: none. The message is logged in any case.
    ///
    /// The delivery counts as a failure. The next one follows after 1 s, and after [`max_attempts`](Self::max_attempts) the message is a dead
    /// letter.
    ///
    /// The function should not block. Its panic is caught.
    ///
    /// A record whose header is corrupt is reported, but can be neither acked nor made a dead letter.
    pub fn on_unreadable(mut self, report: impl Fn(&CorruptMessage) + Send + Sync + 'static) -> Self {
        self.common.on_unreadable = Some(Arc::new(report));
        self
    }

    /// Sets a function that [`PopConsumer::run`](crate::PopConsumer::run) calls with each message and the span in which it will be processed, for
    /// example to continue the trace of the producer. Default: none. Java has `ConsumeMessageHook` for that. For OpenTelemetry, the feature
    /// `opentelemetry` does it without a function.
    ///
    /// The span is of the crate `tracing`, and disabled if nobody listens to spans. The function should not block. If it panics, the message
    /// counts as failed.
    ///
    /// # Examples
    ///
    /// ```
    /// use rocketmq_client::{BuildError, Client, PopConsumer};
    ///
    /// # fn continue_trace(_: &tracing::Span, _: &str) {}
    /// fn consumer(client: &Client) -> Result<PopConsumer, BuildError> {
    ///     let builder = client.pop_consumer("billing", "orders").before_process(|message, span| {
    ///         if let Some(parent) = message.property("traceparent") {
    ///             continue_trace(span, parent);
    ///         }
    ///     });
    ///     builder.build()
    /// }
    /// ```
    pub fn before_process(
        mut self,
        complete: impl Fn(&ReceivedMessage, &Span) + Send + Sync + 'static,
    ) -> Self {
        self.common.before_process = Some(Arc::new(complete));
        self
    }

    /// Sets a function that [`PopConsumer::run`](crate::PopConsumer::run) calls if the invisible time of a message ends while it is processed, because
    /// its broker has not confirmed any extension in time. Default: none.
    ///
    /// The broker may then deliver the message to another consumer. So the function can stop the processing, if two at the same time would do
    /// harm. It is called once for each delivery, and should not block. If it panics, the message counts as failed.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::{collections::HashMap, sync::{Arc, Mutex}};
    /// use rocketmq_client::{BuildError, Client, PopConsumer};
    /// use tokio_util::sync::CancellationToken;
    ///
    /// /// The function that processes messages adds a token for each, and ends when it is cancelled.
    /// type InProgress = Arc<Mutex<HashMap<String, CancellationToken>>>;
    ///
    /// fn consumer(client: &Client, in_progress: InProgress) -> Result<PopConsumer, BuildError> {
    ///     let builder = client.pop_consumer("billing", "orders").on_expired(move |message| {
    ///         if let Some(token) = in_progress.lock().unwrap().remove(message.message_id()) {
    ///             token.cancel();
    ///         }
    ///     });
    ///     builder.build()
    /// }
    /// ```
    pub fn on_expired(mut self, stop: impl Fn(&ReceivedMessage) + Send + Sync + 'static) -> Self {
        self.on_expired = Some(Arc::new(stop));
        self
    }

    pub(super) fn check(&self) -> Result<(), BuildError> {
        self.common.check(validate::topic)?;
        let is_retry = self.common.topic.starts_with(RETRY_PREFIX);
        check("topic", !is_retry, "must be no retry topic, which only a pull consumer can receive")?;
        let invisible_times = MIN_INVISIBLE_TIME..=MAX_INVISIBLE_TIME;
        check("invisible_time", invisible_times.contains(&self.invisible_time), "must be 5 s to 3 days")?;
        self.retry.check()?;
        check("ack_timeout", !self.ack_limit.time().is_zero(), "must be longer than zero")
    }
}

impl fmt::Debug for PopConsumerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PopConsumerBuilder")
            .field("group", &Excerpt::name(&self.common.group))
            .finish_non_exhaustive()
    }
}

/// In seconds (`ConsumeMessagePopConcurrentlyService`).
const RETRY_DELAYS: [u64; 16] =
    [10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1_200, 1_800, 3_600, 7_200];
