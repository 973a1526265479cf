//! The builder of a POP consumer.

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

/// Configures a [`PopConsumer`](crate::PopConsumer). Returned by
/// [`Client::pop_consumer`](crate::Client::pop_consumer).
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

/// The application's callback for a message whose invisible time expires while its handler runs.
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
            start: StartPosition::Earliest,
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

    /// Sets where the group begins if it has not consumed the topic before. Default
    /// [`StartPosition::Earliest`], so unlike in Java, a new group reads all stored messages.
    ///
    /// [`StartPosition::Latest`] has the same exceptions as
    /// [`QueuePosition::Latest`](crate::QueuePosition::Latest).
    pub const fn start(mut self, start: StartPosition) -> Self {
        self.start = start;
        self
    }

    /// Delivers the messages of each queue in order. Default: unordered. Requires brokers of version 5.1.1 or
    /// later.
    ///
    /// A message is delivered only after its predecessor was acked or moved to the dead-letter queue, so a
    /// message that awaits a retry stalls its queue. Other queues are not affected.
    ///
    /// All consumers of a group must use this setting. Producers route related messages to the same queue
    /// with a [sharding key](crate::Message::with_sharding_key). If the topic stores a batch as one record,
    /// its messages are delivered together.
    ///
    /// The consumer extends the [invisible time](Self::invisible_time) of waiting messages, so they use up no
    /// attempts, unless they are in a failed batch. If no handler becomes free for five invisible times, it
    /// assumes that they hang. It stops polling, and returns the waiting messages so that another consumer
    /// can take over. The broker counts that as an attempt, so a message is returned only in its first
    /// attempt, and only if `max_attempts` allows another.
    ///
    /// Each queue is polled separately, for as many messages as the application consumes from it in a second,
    /// up to 32. If [`max_buffered`](Self::max_buffered) is set, a request is also limited to the queue's
    /// quota of that limit. The next message is delivered without waiting for the broker to confirm the
    /// previous ack, so after a crash several messages may be redelivered, in order.
    ///
    /// During a backlog, the next request is sent before the last acks have arrived, which saves a round
    /// trip. A broker sometimes misses those acks, and then answers after up to 70 ms. With a broker on the
    /// same machine, that affects about 5 % of the requests, and costs a single queue 40 % of its rate. With
    /// a round trip of 1 ms more, asking early is already faster.
    pub const fn ordered(mut self) -> Self {
        self.order = DeliveryOrder::PerQueue;
        self
    }

    /// Sets how long the broker hides a delivered message from other consumers. A message that is not acked
    /// within this time is redelivered. Default 60 s, from 5 s to 3 days.
    ///
    /// A buffered message is discarded and left for redelivery once its remaining time is below both 3 s and
    /// a tenth of this setting, because its ack could arrive too late. In an ordered consumer, at least about
    /// 85 % of the time remains at each delivery.
    pub const fn invisible_time(mut self, time: Duration) -> Self {
        self.invisible_time = time;
        self
    }

    /// Reads even if that takes messages from another member of the group. **The group can then lose
    /// messages.** Default: off.
    ///
    /// By default, the consumer reads nothing while another member wants messages that its filter rejects,
    /// with the exceptions listed at
    /// [`GroupConsumerBuilder::ignore_other_members`](crate::GroupConsumerBuilder::ignore_other_members). An
    /// unordered consumer also waits while another member pulls the topic, and for up to 35 s after that.
    /// That includes a broadcasting member, and a pull consumer as soon as it is built.
    pub const fn ignore_other_members(mut self) -> Self {
        self.common.ignores_members = true;
        self
    }

    /// Waits for the topic if it does not exist yet, and logs a warning once a minute. By default, `receive`
    /// fails if the topic is missing.
    ///
    /// The topic is looked up every 3 s. Once it exists, a new group starts at its first message, even with
    /// [`StartPosition::Latest`].
    pub const fn wait_for_topic(mut self) -> Self {
        self.common.wait_for_topic = true;
        self
    }

    /// Sets the long-poll time: how long a broker holds a request while it has no messages. Default 15 s, at
    /// most 30 s.
    pub const fn poll_time(mut self, time: Duration) -> Self {
        self.common.poll_time = time;
        self
    }

    /// Sets the timeout for acks and the other operations on a [`Delivery`](crate::Delivery). Must not be
    /// zero. For a dead letter, it applies separately to each broker that is tried.
    ///
    /// By default, these operations wait for a slow broker, and time out only when it has sent nothing for
    /// 5 s.
    pub const fn ack_timeout(mut self, timeout: Duration) -> Self {
        self.ack_limit = TimeLimit::Call(timeout);
        self
    }

    /// Sets the last [attempt](ReceivedMessage::attempt): a message that fails on this attempt or a later one
    /// becomes a dead letter. Default 16, at least 1.
    ///
    /// The consumer then copies the message to the dead-letter queue `%DLQ%<group>` and acks it. These count
    /// as failures:
    ///
    /// - a handler error, panic or timeout in [`PopConsumer::run`](crate::PopConsumer::run);
    /// - a call of [`Delivery::retry_after`](crate::Delivery::retry_after);
    /// - a message that [cannot be decoded](Self::on_unreadable);
    /// - a delivery that is dropped without an ack. Its message is moved when this consumer receives it
    ///   again. Another consumer does not know of the failure, and delivers it once more.
    ///
    /// Brokers also count deliveries that never reach the application, such as those that expire in the
    /// buffer, or are in the buffer of a process that crashes. Such a message is still handed out, so its
    /// attempt can exceed this number.
    #[doc(alias("retry", "DLQ"))]
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.retry.max_attempts = Some(attempts);
        self
    }

    /// Adds the text of a failure to its dead letter. See
    /// [`GroupConsumerBuilder::dead_letter_details`](crate::GroupConsumerBuilder::dead_letter_details).
    pub const fn dead_letter_details(mut self) -> Self {
        self.common.has_dead_letter_details = true;
        self
    }

    /// Sets the delay before a message is redelivered after its first failed attempt in
    /// [`PopConsumer::run`](crate::PopConsumer::run), its second, and so on. The last delay applies to all
    /// later attempts. Accepts 1 to 1,024 delays of at most 3 days each.
    ///
    /// Default, as in the Java client: 10 s, 30 s, 1 to 10 min in steps of one, 20 min, 30 min, 1 h, 2 h.
    /// Brokers can be some seconds late.
    #[doc(alias = "backoff")]
    pub fn retry_delays(mut self, delays: impl IntoIterator<Item = Duration>) -> Self {
        self.retry.set_delays(delays);
        self
    }

    /// Sets how long a handler may take before [`PopConsumer::run`](crate::PopConsumer::run) cancels it and
    /// counts its message as failed. Must not be zero. Default [`Duration::MAX`], which disables the timeout.
    pub const fn process_timeout(mut self, timeout: Duration) -> Self {
        self.common.process_timeout = timeout;
        self
    }

    /// Sets how many messages are prefetched. Default 32, growing with the load. At least 1.
    ///
    /// While a broker has a backlog and the application keeps up, the default grows to the number of messages
    /// consumed in four round trips, up to 1,024 per broker. If the application then slows down, the messages
    /// beyond 32 are returned to their brokers within 5 s. An explicit limit never grows. It allows
    /// concurrent requests if it is at least 64.
    ///
    /// The invisible time runs while a message is buffered, so use a low limit if processing is slow. If the
    /// limit is below the number of brokers (or queues, in an ordered consumer), each previously idle broker
    /// or queue can exceed it by one message.
    #[doc(alias("prefetch", "backpressure"))]
    pub const fn max_buffered(mut self, messages: usize) -> Self {
        self.common.set_max_buffered(messages);
        self
    }

    /// Sets the number of buffered bytes at which prefetching stops. Default 16 MiB, at least 1.
    ///
    /// The limit covers the buffer and all responses in flight. It can be exceeded by responses to long polls
    /// that the broker was holding, and by a response of up to 32 messages that are much larger than the
    /// previous ones.
    ///
    /// Bodies and properties count at their stored size. A compressed body is decompressed only on delivery.
    pub const fn max_buffered_bytes(mut self, bytes: usize) -> Self {
        self.common.set_max_buffered_bytes(bytes);
        self
    }

    /// Sets the maximum decompressed size of a compressed body. Default 32 MiB, at least 1. A message that
    /// exceeds it is [unreadable](Self::on_unreadable). Uncompressed bodies are limited only by the maximum
    /// frame size.
    pub const fn max_body_bytes(mut self, bytes: usize) -> Self {
        self.common.decode.max_body_bytes = bytes;
        self
    }

    /// Limits how many messages this consumer delivers per second. Default: no limit. At least 1.
    ///
    /// See [`set_max_rate`](crate::MessageConsumer::set_max_rate) for details, and to change the limit at run
    /// time.
    #[doc(alias("rate limit", "rate_limit", "throttle", "pullInterval"))]
    pub const fn max_rate(mut self, per_second: u32) -> Self {
        self.common.max_rate = Some(per_second);
        self
    }

    /// Sets a callback for each delivery of a message that cannot be decoded. Default: none. Such messages
    /// are always logged.
    ///
    /// The delivery counts as a failure. The message is redelivered after 1 s, and moved to the dead-letter
    /// queue after [`max_attempts`](Self::max_attempts).
    ///
    /// The callback should not block. Panics are caught.
    ///
    /// A record whose header is corrupt is reported, but can be neither acked nor made a dead letter.
    pub fn on_unreadable(mut self, report: impl Fn(&CorruptMessage) + Send + Sync + 'static) -> Self {
        self.common.on_unreadable = Some(Arc::new(report));
        self
    }

    /// Sets a callback that [`PopConsumer::run`](crate::PopConsumer::run) calls with each message and the
    /// span in which it will be processed, like Java's `ConsumeMessageHook`. Default: none.
    ///
    /// Use it, for example, to continue the producer's trace. For OpenTelemetry, the `opentelemetry` feature
    /// does that without a callback.
    ///
    /// The span is a `tracing` span, and is disabled if no subscriber is interested in it. The callback
    /// should not block. If it panics, the message counts as failed.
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

    /// Sets a callback that [`PopConsumer::run`](crate::PopConsumer::run) calls if a message's invisible time
    /// expires while its handler is running. That happens if the broker does not confirm an extension in
    /// time. Default: none.
    ///
    /// The broker may then deliver the message to another consumer. Use the callback to stop the handler if
    /// processing a message twice concurrently would do harm. It is called at most once per delivery, and
    /// should not block. If it panics, the message counts as failed.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::{collections::HashMap, sync::{Arc, Mutex}};
    /// use rocketmq_client::{BuildError, Client, PopConsumer};
    /// use tokio_util::sync::CancellationToken;
    ///
    /// /// The handler adds a token for each message, and returns when that token is cancelled.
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
        check("topic", !is_retry, "must not be a retry topic, which only a pull consumer can receive")?;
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

/// Java's default delays in seconds (`ConsumeMessagePopConcurrentlyService`).
const RETRY_DELAYS: [u64; 16] =
    [10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1_200, 1_800, 3_600, 7_200];
