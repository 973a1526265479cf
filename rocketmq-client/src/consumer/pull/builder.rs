//! The pull consumer's builder.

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

/// A builder for a [`PullConsumer`](crate::PullConsumer), returned by
/// [`Client::pull_consumer`](crate::Client::pull_consumer).
#[derive(Clone)]
#[must_use]
pub struct PullConsumerBuilder {
    pub(super) client: Arc<ClientCore>,
    pub(crate) settings: ConsumerSettings,
    pub(super) fetch: FetchSettings,
    /// `None` for all queues of the topic.
    pub(super) queues: Option<Vec<MessageQueue>>,
}

impl PullConsumerBuilder {
    pub(crate) fn new(client: Arc<ClientCore>, group: Arc<str>, topic: Arc<str>) -> Self {
        let settings = ConsumerSettings::new(&client, group, topic, 1_024);
        Self { client, settings, fetch: FetchSettings::new(RULES), queues: None }
    }

    /// Sets the queues to read. There must be at least one, and all must belong to the consumer's topic.
    /// Default: all readable queues of the topic, including queues that are added later.
    ///
    /// Pull consumers in the same group do not divide the queues: each receives all messages of its queues.
    ///
    /// A static topic's queue is identified by its number, and is followed when it moves to another broker.
    pub fn queues(mut self, queues: impl IntoIterator<Item = MessageQueue>) -> Self {
        self.queues = Some(queues.into_iter().collect());
        self
    }

    /// Sets which messages are received. Default: all. Messages that are filtered out count as acked.
    ///
    /// Apache's proxy does not validate filters. Behind the proxy, an invalid SQL filter is reported only
    /// when the first message would be delivered.
    pub fn filter(mut self, filter: MessageFilter) -> Self {
        self.settings.filter = filter;
        self
    }

    /// Sets where a queue starts if the group has no committed offset for it.
    /// Default [`QueuePosition::Earliest`]: a new group reads all stored messages, and a consumer that never
    /// commits reads them at each start.
    ///
    /// For [`QueuePosition::Latest`], only the offsets in the consumer's own [`queues`](Self::queues) decide
    /// whether the group is new.
    pub const fn start(mut self, position: QueuePosition) -> Self {
        self.fetch.start = Some(position);
        self
    }

    /// Delivers a message only after all earlier messages in its queue are finished, or together with them in
    /// one batch. Default: messages are delivered in offset order, but do not wait for each other.
    ///
    /// With this setting, [`run`](crate::PullConsumer::run) processes one message per queue at a time, and a
    /// batch contains consecutive messages from a single queue.
    pub fn ordered(mut self) -> Self {
        self.fetch.order = Order::Queue;
        self
    }

    /// Sets the delays before a failed message is retried: after its first attempt, after its second, and so
    /// on. The last delay applies to all further attempts. Accepts 1 to 1,024 delays of 1 ms to 2 hours each.
    /// Default 1 s.
    #[doc(alias = "backoff")]
    pub fn retry_delays(mut self, delays: impl IntoIterator<Item = Duration>) -> Self {
        self.fetch.retry.set_delays(delays);
        self
    }

    /// Sets the number of failed attempts after which a message moves to the dead-letter queue, the topic
    /// `%DLQ%<group>`. At least 1. Default: no limit.
    ///
    /// Attempts are counted in memory only. Dropping a message without an ack does not count as a failure.
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.fetch.retry.max_attempts = Some(attempts);
        self
    }

    /// Adds the text of a failure to its dead letter. See
    /// [`GroupConsumerBuilder::dead_letter_details`](crate::GroupConsumerBuilder::dead_letter_details).
    pub const fn dead_letter_details(mut self) -> Self {
        self.settings.has_dead_letter_details = true;
        self
    }

    /// Sets how long a handler may take before [`run`](crate::PullConsumer::run) cancels it and counts its
    /// message as failed. Default 15 minutes. [`Duration::MAX`] disables the timeout.
    pub const fn process_timeout(mut self, timeout: Duration) -> Self {
        self.settings.process_timeout = timeout;
        self
    }

    /// Sets a callback that can amend a message's tracing span before the message is processed. See
    /// [`PopConsumerBuilder::before_process`](crate::PopConsumerBuilder::before_process). Default: none.
    pub fn before_process(
        mut self,
        complete: impl Fn(&ReceivedMessage, &Span) + Send + Sync + 'static,
    ) -> Self {
        self.settings.before_process = Some(Arc::new(complete));
        self
    }

    /// Sets what happens when the consumer's next offset is out of range for a queue. Default
    /// [`InvalidOffset::Earliest`].
    pub const fn invalid_offset(mut self, rule: InvalidOffset) -> Self {
        self.fetch.invalid_offset = rule;
        self
    }

    /// Reads even if that takes messages from another consumer of the group. **The group can then lose
    /// messages.** Default: off.
    ///
    /// By default, the consumer waits as described at
    /// [`GroupConsumerBuilder::ignore_other_members`](crate::GroupConsumerBuilder::ignore_other_members), but
    /// only for consumers that may read one of its [`queues`](Self::queues). A [`read_only`](Self::read_only)
    /// consumer neither waits nor makes others wait.
    pub const fn ignore_other_members(mut self) -> Self {
        self.settings.ignores_members = true;
        self
    }

    /// Waits for the topic to be created if it does not exist, and logs a warning once a minute. By default,
    /// `receive` returns an error for a missing topic.
    ///
    /// The topic is looked up every 3 s. Messages sent before it is found are received, even with
    /// [`QueuePosition::Latest`].
    pub const fn wait_for_topic(mut self) -> Self {
        self.settings.wait_for_topic = true;
        self
    }

    /// Sets the long-poll timeout: how long a broker holds a request while it has no messages. Default 15 s,
    /// at most 30 s.
    pub const fn poll_time(mut self, time: Duration) -> Self {
        self.settings.poll_time = time;
        self
    }

    /// Sets how many messages are prefetched across all queues. Default 1,024. The default grows, and the
    /// limit can be exceeded, as described at
    /// [`GroupConsumerBuilder::max_buffered`](crate::GroupConsumerBuilder::max_buffered).
    #[doc(alias("prefetch", "backpressure"))]
    pub const fn max_buffered(mut self, messages: usize) -> Self {
        self.settings.set_max_buffered(messages);
        self
    }

    /// Sets the number of buffered bytes at which prefetching pauses. Default 16 MiB. See
    /// [`GroupConsumerBuilder::max_buffered_bytes`](crate::GroupConsumerBuilder::max_buffered_bytes) for what
    /// counts, and when the default grows.
    pub const fn max_buffered_bytes(mut self, bytes: usize) -> Self {
        self.settings.set_max_buffered_bytes(bytes);
        self
    }

    /// Sets the maximum number of pulls in flight per queue. Default 16, from 1 to 256. See
    /// [`GroupConsumerBuilder::max_pulls_per_queue`](crate::GroupConsumerBuilder::max_pulls_per_queue).
    #[doc(alias("pipelining", "depth"))]
    pub const fn max_pulls_per_queue(mut self, pulls: usize) -> Self {
        self.fetch.max_pulls = pulls;
        self
    }

    /// Sets the maximum decompressed size of a message body. Default 32 MiB, at least 1 byte. A message that
    /// exceeds it is treated as [unreadable](Self::on_unreadable). Uncompressed bodies are limited only by
    /// the frame size.
    pub const fn max_body_bytes(mut self, bytes: usize) -> Self {
        self.settings.decode.max_body_bytes = bytes;
        self
    }

    /// Sets the maximum number of messages that this consumer delivers per second. Default: no limit. At
    /// least 1.
    ///
    /// See [`set_max_rate`](crate::MessageConsumer::set_max_rate) for details, and to change the limit at run
    /// time.
    #[doc(alias("rate limit", "rate_limit", "throttle", "pullInterval"))]
    pub const fn max_rate(mut self, per_second: u32) -> Self {
        self.settings.max_rate = Some(per_second);
        self
    }

    /// Sets a callback for each attempt at a message that cannot be decoded. Default: none. With or without a
    /// callback, the attempt is logged and counted in
    /// [`PullShutdownReport::unreadable`](crate::PullShutdownReport::unreadable).
    ///
    /// Such a message is never delivered. It fails once a second, and holds back the committed offset until
    /// [`max_attempts`](Self::max_attempts) makes it a dead letter.
    ///
    /// The callback runs inside [`receive`](crate::PullConsumer::receive) and should not block. Panics are
    /// caught.
    pub fn on_unreadable(mut self, report: impl Fn(&CorruptMessage) + Send + Sync + 'static) -> Self {
        self.settings.on_unreadable = Some(Arc::new(report));
        self
    }

    /// Sets how often changed offsets are committed. Default 1 s. Must not be zero.
    ///
    /// [`Duration::MAX`] disables periodic commits. Offsets are then committed only by
    /// [`commit`](crate::PullConsumer::commit), after an operator resets them, and when the consumer closes.
    pub const fn commit_interval(mut self, interval: Duration) -> Self {
        self.fetch.commit_interval = interval;
        self
    }

    /// Reads from the group's committed offsets without changing them. Default: off.
    ///
    /// The consumer never commits, even if messages are acked or [`commit`](crate::PullConsumer::commit) is
    /// called. Like `mqadmin`, it pulls as the group `TOOLS_CONSUMER`, because a pull can consume its group's
    /// pending offset reset, or move the position of the group's POP consumers. If the brokers do not allow
    /// `TOOLS_CONSUMER`, [`receive`](crate::PullConsumer::receive) fails with a permanent error.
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
        check("queues", queues.as_ref().is_none_or(are_of_topic), "must belong to the consumer's topic")?;
        check("commit_interval", !commit_interval.is_zero(), "must be longer than zero")
    }
}

impl fmt::Debug for PullConsumerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let group = Excerpt::name(&self.settings.group);
        f.debug_struct("PullConsumerBuilder").field("group", &group).finish_non_exhaustive()
    }
}

/// How the fetch engine behaves for a pull consumer, where the application chooses the queues and decides
/// what to process.
const RULES: Rules = Rules {
    is_exclusive: false,
    has_retry_topic: false,
    drop_is_failure: false,
    fills_gaps: false,
    has_strict_quotas: false,
    keeps_statistics: false,
    default_start: QueuePosition::Earliest,
    young_queues: Uncommitted::NotFound,
};
