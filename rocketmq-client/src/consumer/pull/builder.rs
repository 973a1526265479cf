//! The settings of a pull consumer.

use std::{fmt, sync::Arc, time::Duration};

use rocketmq_transport::Excerpt;
use tracing::Span;

use crate::{
    consumer::{
        fetch::settings::{FetchSettings, Order, Rules},
        filter::MessageFilter,
        offsets::position::{InvalidOffset, QueuePosition},
        settings::{ConsumerSettings, check},
    },
    core::ClientCore,
    error::build::BuildError,
    message::{
        queue::MessageQueue,
        received::{CorruptMessage, ReceivedMessage},
        validate,
    },
    protocol::offsets::committed_offset::Uncommitted,
};

/// The settings of a [`PullConsumer`](crate::PullConsumer), returned by [`Client::pull_consumer`](crate::Client::pull_consumer).
#[derive(Clone)]
#[must_use]
pub struct PullConsumerBuilder {
    pub(super) client: Arc<ClientCore>,
    pub(super) settings: ConsumerSettings,
    pub(super) fetch: FetchSettings,
    /// `None` for all queues of the topic.
    pub(super) queues: Option<Vec<MessageQueue>>,
}

impl PullConsumerBuilder {
    pub(crate) fn new(client: Arc<ClientCore>, group: Arc<str>, topic: Arc<str>) -> Self {
        let settings = ConsumerSettings::new(&client, group, topic, 1_024);
        Self { client, settings, fetch: FetchSettings::new(RULES), queues: None }
    }

    /// Sets the queues to receive, each from the topic of the consumer. Default: all readable queues of the topic, also those that are added later.
    ///
    /// Consumers of the same group do not share the queues by themselves: each message of a queue goes to every consumer that has the queue.
    pub fn queues(mut self, queues: impl IntoIterator<Item = MessageQueue>) -> Self {
        self.queues = Some(queues.into_iter().collect());
        self
    }

    /// Sets which messages are received. Default: all. The others count as acked.
    ///
    /// Apache's proxy checks no filter. Behind it, the error of an invalid SQL filter comes in place of the
    /// first message.
    pub fn filter(mut self, filter: MessageFilter) -> Self {
        self.settings.filter = filter;
        self
    }

    /// Sets where a queue begins for which the group has no committed offset. Default [`QueuePosition::Latest`]: the consumer receives the messages
    /// that are sent after its start, also those of queues that are added later.
    ///
    /// `Latest` is for a new group. If the group has an offset for another queue of the consumer, or a broker cannot be asked, the queue begins
    /// at its first message.
    pub const fn start(mut self, position: QueuePosition) -> Self {
        self.fetch.start = position;
        self
    }

    /// Delivers a message only when those before it in its queue are settled, or are in the same batch. Default: messages are delivered in
    /// their order, and do not wait for each other.
    ///
    /// So [`run`](crate::PullConsumer::run) processes one message of a queue at a time, and a batch has consecutive messages of one queue.
    pub fn ordered(mut self) -> Self {
        self.fetch.order = Order::Queue;
        self
    }

    /// Sets when a message is repeated after a failure in its first attempt, its second one, and so on. The last delay repeats. 1 to 1,024
    /// delays of 1 ms to 2 hours each. Default 1 s.
    #[doc(alias = "backoff")]
    pub fn retry_delays(mut self, delays: impl IntoIterator<Item = Duration>) -> Self {
        self.fetch.retry.set_delays(delays);
        self
    }

    /// Sets the attempt whose failure moves a message to the topic `%DLQ%<group>`. At least 1. Default: no limit. Attempts are counted in memory
    /// only, and a message that is dropped without an ack has not failed.
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.fetch.retry.max_attempts = Some(attempts);
        self
    }

    /// Sets after which time [`run`](crate::PullConsumer::run) stops a handler, and counts its message as failed. Default 15 minutes.
    /// [`Duration::MAX`] means never.
    pub const fn process_timeout(mut self, timeout: Duration) -> Self {
        self.settings.process_timeout = timeout;
        self
    }

    /// As [`PopConsumerBuilder::before_process`](crate::PopConsumerBuilder::before_process). Default: none.
    pub fn before_process(
        mut self,
        complete: impl Fn(&ReceivedMessage, &Span) + Send + Sync + 'static,
    ) -> Self {
        self.settings.before_process = Some(Arc::new(complete));
        self
    }

    /// Sets what happens if a queue does not have the offset at which the consumer would continue. Default [`InvalidOffset::Earliest`].
    pub const fn invalid_offset(mut self, rule: InvalidOffset) -> Self {
        self.fetch.invalid_offset = rule;
        self
    }

    /// Waits for the topic if it does not exist yet, with a warning a minute. By default, a missing topic is an error of `receive`.
    ///
    /// The topic is looked up every 3 s. Messages that are sent before it is found are received, also with [`QueuePosition::Latest`].
    pub const fn wait_for_topic(mut self) -> Self {
        self.settings.wait_for_topic = true;
        self
    }

    /// Sets how long a broker without messages holds a request. Default 15 s, at most 30 s.
    pub const fn poll_time(mut self, time: Duration) -> Self {
        self.settings.poll_time = time;
        self
    }

    /// Sets how many messages are requested before the application receives them, over all queues. Default 1,024, and up to 4,096 more in
    /// [further pulls](Self::max_pulls_per_queue) while the application keeps up. A number that is set covers those too.
    ///
    /// For ordered batches, the default grows to two batches for each queue, or 2,048 messages for each if
    /// that is less. [`max_buffered_bytes`](Self::max_buffered_bytes) still applies.
    ///
    /// With fewer than there are queues, each queue that was quiet can bring one further message.
    #[doc(alias("prefetch", "backpressure"))]
    pub const fn max_buffered(mut self, messages: usize) -> Self {
        self.settings.set_max_buffered(messages);
        self
    }

    /// Sets the number of bytes from which no more messages are requested. Default 16 MiB.
    ///
    /// It covers the buffer and the responses in flight, the first ones included. Responses to requests that a broker has held, or that are much
    /// longer than the last one, can exceed it.
    ///
    /// Small messages count twice, because they stay in the memory of their response, which can be twice as
    /// large as its content. Bodies stay compressed in the buffer.
    pub const fn max_buffered_bytes(mut self, bytes: usize) -> Self {
        self.settings.limits.bytes = bytes;
        self
    }

    /// As [`GroupConsumerBuilder::max_pulls_per_queue`](crate::GroupConsumerBuilder::max_pulls_per_queue). Default 16, from 1 to 256.
    #[doc(alias("pipelining", "depth"))]
    pub const fn max_pulls_per_queue(mut self, pulls: usize) -> Self {
        self.fetch.max_pulls = pulls;
        self
    }

    /// Sets the maximum length of a compressed body after its decompression. Default 32 MiB, at least 1. A message with a longer one is
    /// [unreadable](Self::on_unreadable). Bodies that are not compressed are limited by the length of a frame only.
    pub const fn max_body_bytes(mut self, bytes: usize) -> Self {
        self.settings.decode.max_body_bytes = bytes;
        self
    }

    /// Sets how many messages this consumer delivers in a second. Default: no limit. At least 1.
    ///
    /// [`set_max_rate`](crate::MessageConsumer::set_max_rate) has the rules, and changes the limit while the consumer runs.
    #[doc(alias("rate limit", "rate_limit", "throttle", "pullInterval"))]
    pub const fn max_rate(mut self, per_second: u32) -> Self {
        self.settings.max_rate = Some(per_second);
        self
    }

    /// Sets a function that is called for each message that cannot be read, before the offset passes it. Default: none. In any case the message
    /// is logged, and counted in [`PullShutdownReport::unreadable`](crate::PullShutdownReport::unreadable).
    ///
    /// The function runs in [`receive`](crate::PullConsumer::receive) and should not block. Its panic is caught.
    pub fn on_unreadable(mut self, report: impl Fn(&CorruptMessage) + Send + Sync + 'static) -> Self {
        self.settings.on_unreadable = Some(Arc::new(report));
        self
    }

    /// Sets how often changed offsets are committed. Default 1 s. [`Duration::MAX`] means only by
    /// [`commit`](crate::PullConsumer::commit) and at the end.
    pub const fn commit_interval(mut self, interval: Duration) -> Self {
        self.fetch.commit_interval = interval;
        self
    }

    /// Reads from the committed offsets of the group on, and leaves its position as it is. Default: off.
    ///
    /// The consumer commits nothing, whatever is acked and also if [`commit`](crate::PullConsumer::commit) is called. It pulls as the group
    /// `TOOLS_CONSUMER`, like `mqadmin`, because a pull can use up a reset of its group or move its POP consumers. If brokers do not allow
    /// that group, [`receive`](crate::PullConsumer::receive) fails with a permanent error.
    pub const fn read_only(mut self) -> Self {
        self.fetch.is_read_only = true;
        self
    }

    pub(super) fn check(&self) -> Result<(), BuildError> {
        self.settings.check(validate::existing_topic)?;
        self.fetch.check()?;
        let queues = &self.queues;
        let commit_interval = self.fetch.commit_interval;
        let topic = &self.settings.topic;
        let are_of_topic = |queues: &Vec<MessageQueue>| queues.iter().all(|queue| queue.topic() == &**topic);
        check(
            "queues",
            queues.as_ref().is_none_or(|queues| !queues.is_empty()),
            "must have at least one queue",
        )?;
        check("queues", queues.as_ref().is_none_or(are_of_topic), "must be of the topic of the consumer")?;
        check("commit_interval", !commit_interval.is_zero(), "must be longer than zero")
    }
}

impl fmt::Debug for PullConsumerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = Excerpt::name(&self.settings.group);
        f.debug_struct("PullConsumerBuilder").field("group", &group).finish_non_exhaustive()
    }
}

/// The rules of a consumer whose application chooses the queues, and decides what is processed.
const RULES: Rules = Rules {
    is_exclusive: false,
    has_retry_topic: false,
    has_dead_letters: true,
    drop_is_failure: false,
    fills_gaps: false,
    has_strict_shares: false,
    keeps_statistics: false,
    young_queues: Uncommitted::NotFound,
};
