//! Building a group consumer.

use std::{collections::BTreeSet, fmt, hash::Hash, path::PathBuf, sync::Arc, time::Duration};

use rocketmq_transport::Excerpt;
use tracing::Span;

use super::{
    allocation::{Allocation, AllocationStrategy},
    released::ReleasedQueue,
};
use crate::{
    consumer::{
        delivery::handler::message_log::describe_error,
        fetch::{
            hook::Hook,
            settings::{FetchSettings, Order, Rules},
        },
        filter::MessageFilter,
        offsets::position::QueuePosition,
        settings::{ConsumerSettings, check},
    },
    core::ClientCore,
    error::build::BuildError,
    message::{
        queue::{MessageQueue, RETRY_PREFIX},
        received::{CorruptMessage, ReceivedMessage},
        validate,
    },
    protocol::offsets::committed_offset::Uncommitted,
};

/// The settings of a [`GroupConsumer`](crate::GroupConsumer), returned by [`Client::group_consumer`](crate::Client::group_consumer).
///
/// All members of a group need the same topics, filters and strategy. Either all or none are ordered, and all or none broadcast.
#[derive(Clone)]
#[must_use]
pub struct GroupConsumerBuilder {
    pub(super) client: Arc<ClientCore>,
    /// The settings of the retry topic. Each subscription gets a copy with its own topic and filter.
    pub(super) common: ConsumerSettings,
    pub(super) fetch: FetchSettings,
    pub(super) settings: MemberSettings,
    subscriptions: Vec<(Arc<str>, MessageFilter)>,
}

/// The settings that only a group consumer has.
#[derive(Clone)]
pub(super) struct MemberSettings {
    pub(super) strategy: Arc<dyn AllocationStrategy>,
    /// The offsets file of a broadcasting member.
    pub(super) broadcast: Option<PathBuf>,
    pub(super) handover_timeout: Duration,
    pub(super) rebalance_interval: Duration,
    pub(super) on_assigned: Option<QueueHook>,
    pub(super) on_revoked: Option<QueueHook>,
    pub(super) before_release: Option<Hook<ReleasedQueue, ()>>,
}

pub(super) type QueueHook = Arc<dyn Fn(&[MessageQueue]) + Send + Sync>;

impl GroupConsumerBuilder {
    pub(crate) fn new(client: Arc<ClientCore>, group: Arc<str>) -> Self {
        let retry_topic = format!("{RETRY_PREFIX}{group}").into();
        let mut common = ConsumerSettings::new(&client, group, retry_topic, 2_048);
        common.is_optional = true;
        let settings = MemberSettings {
            strategy: Arc::new(Allocation::Average),
            broadcast: None,
            handover_timeout: Duration::from_secs(10),
            rebalance_interval: Duration::from_secs(2),
            on_assigned: None,
            on_revoked: None,
            before_release: None,
        };
        Self { client, common, fetch: FetchSettings::new(CLUSTERING), settings, subscriptions: Vec::new() }
    }

    /// Adds a topic. At least one is needed, and none may be added twice. Messages that do not pass `filter` count as processed.
    pub fn subscribe(mut self, topic: impl Into<Arc<str>>, filter: MessageFilter) -> Self {
        self.subscriptions.push((topic.into(), filter));
        self
    }

    /// Sets where a queue begins for which the group has no offset. Default [`QueuePosition::Latest`].
    ///
    /// `Latest` is for a new group: if another queue of the topic has an offset, or a broker cannot be asked, the queue begins at its first
    /// message. As in Java, a new group begins at offset 0 if the broker still has that message in memory. With a new
    /// [`broadcast`](Self::broadcast) file, `Latest` is always the end.
    pub const fn start(mut self, position: QueuePosition) -> Self {
        self.fetch.start = position;
        self
    }

    /// Sets how the members divide the queues. Default [`Allocation::Average`].
    pub fn strategy(mut self, strategy: impl AllocationStrategy) -> Self {
        self.settings.strategy = Arc::new(strategy);
        self
    }

    /// Delivers the messages of each queue one after the other, as Java's `MessageListenerOrderly` does. Default: no order.
    ///
    /// The member locks its queues at the brokers, and no message begins once a lock may have expired. The queues of a member that has crashed wait
    /// up to 60 s. A failed message is repeated in place, and those behind it wait.
    pub fn ordered(mut self) -> Self {
        self.fetch.order = Order::Queue;
        self
    }

    /// As [`ordered`](Self::ordered), but only messages with the same [sharding key](ReceivedMessage::sharding_key) wait for each other.
    ///
    /// The messages of a queue that have no such key, as those of Java's `MessageQueueSelector`, keep their order among themselves.
    ///
    /// If the buffer is full of messages that wait for stuck keys, and none of their queue has finished for 10 s, they are dropped from it. The
    /// other keys go on, and the queue is read a second time for a key once that is free.
    pub fn ordered_by_key(mut self) -> Self {
        self.fetch.order = Order::ShardingKey;
        self
    }

    /// As [`ordered_by_key`](Self::ordered_by_key), with the key that `key` returns. Producers must send each key to one queue.
    ///
    /// The function should not block. Messages for which it panics keep their order among themselves. Compressed bodies are decompressed twice.
    pub fn ordered_by<K: Hash>(
        mut self,
        key: impl Fn(&ReceivedMessage) -> K + Send + Sync + 'static,
    ) -> Self {
        self.fetch.order = Order::by(key);
        self
    }

    /// Receives all queues, whatever other members there are, and keeps the offsets in `file`. Default: the members divide the queues.
    ///
    /// Each member needs a file of its own that outlives it. A missing one is created. `<file>.lock` and `<file>.tmp` lie beside it. There are no
    /// retry topic and no dead letters: a failed message is repeated in place, and one that is given up is logged and skipped.
    ///
    /// A broker with `enableBroadcastOffsetStore` does not record the member's progress, because the member
    /// does not pull on the connection on which it has registered.
    pub fn broadcast(mut self, file: impl Into<PathBuf>) -> Self {
        self.settings.broadcast = Some(file.into());
        self.fetch.rules = BROADCASTING;
        self
    }

    /// Sets the attempt whose failure moves a message to the topic `%DLQ%<group>`. At least 1. It is Java's `maxReconsumeTimes` plus one.
    ///
    /// Default 17, or no limit if the consumer is ordered or broadcasts. Attempts in place are counted in memory only.
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.fetch.retry.max_attempts = Some(attempts);
        self
    }

    /// Sets one of the [`retry_delays`](Self::retry_delays) for all attempts.
    pub const fn retry_delay(mut self, delay: Duration) -> Self {
        self.fetch.retry.delay = Some(delay);
        self
    }

    /// Sets when a message is delivered again after a failure in its first attempt, its second one, and so on. The last delay repeats. 1 to
    /// 1,024 delays of 1 ms to 2 hours each.
    ///
    /// By default a message is repeated in place after 1 s, and comes from the retry topic after the broker's delays, 10 s to 2 hours. For the
    /// retry topic, a delay is rounded up as by [`GroupDelivery::retry_after`](crate::GroupDelivery::retry_after).
    #[doc(alias = "backoff")]
    pub fn retry_delays(mut self, delays: impl IntoIterator<Item = Duration>) -> Self {
        self.fetch.retry.set_delays(delays);
        self
    }

    /// Sets after which time [`run`](crate::GroupConsumer::run) stops a handler, and counts its message as failed. Default 15 minutes.
    /// [`Duration::MAX`] means never.
    pub const fn process_timeout(mut self, timeout: Duration) -> Self {
        self.common.process_timeout = timeout;
        self
    }

    /// Sets how long messages in progress may take once their queue goes to another member. Default 10 s, from 1 ms to 30 s.
    ///
    /// Then the queue is released, and the next owner receives them again. Their handlers run on, unless the member is ordered or has
    /// [`before_release`](Self::before_release). A queue that comes back within this time simply continues.
    ///
    /// An unordered member waits for the previous owner for this time,
    /// the [`rebalance_interval`](Self::rebalance_interval) and 2 s, so all members should have the same. After a change of the topic's
    /// queues it waits up to 35 s longer.
    ///
    /// In an ordered member the time begins anew with each message that is finished, since the next owner waits for the lock.
    ///
    /// At a slow broker, an unordered member also waits for the time that its requests for the lock take, and
    /// four round trips for each 8 queues of its share, since the previous owner is slowed down as well.
    pub const fn handover_timeout(mut self, timeout: Duration) -> Self {
        self.settings.handover_timeout = timeout;
        self
    }

    /// Sets how often each broker is asked for the members, since notices can be lost and the proxy sends none. Default 2 s, from 1 ms to 20 s.
    /// A broadcasting member asks only when it registers.
    pub const fn rebalance_interval(mut self, interval: Duration) -> Self {
        self.settings.rebalance_interval = interval;
        self
    }

    /// Sets how often changed offsets are committed. A crash repeats the messages since then. Default 1 s, from 1 ms to 1 hour.
    pub const fn commit_interval(mut self, interval: Duration) -> Self {
        self.fetch.commit_interval = interval;
        self
    }

    /// Sets how many offsets a queue is read beyond its first unfinished message. Default: no limit. At least 1.
    ///
    /// It limits the duplicates after a crash. In return, a message that hangs or keeps failing holds up its queue, which is logged. The offsets
    /// of filtered messages count, too, and a batch has no more of a queue.
    pub const fn max_span(mut self, offsets: u32) -> Self {
        self.fetch.max_span = Some(offsets);
        self
    }

    /// Sets how many messages are requested before the application receives them, over all topics. Default 2,048, and up to 4,096 more in
    /// [further pulls](Self::max_pulls_per_queue) while the application keeps up. A number that is set covers those too.
    ///
    /// For ordered batches, the default grows to two batches for each queue, or 2,048 messages for each if
    /// that is less. [`max_buffered_bytes`](Self::max_buffered_bytes) still applies.
    ///
    /// Use at least twice as many as the member has queues. With fewer than queues, each that was quiet can bring one further message.
    ///
    /// A stuck ordered queue does not hold up the others: what it has buffered beyond its equal share counts
    /// neither here nor in the limit by bytes. So stuck queues together can exceed this limit by half, or by
    /// one response each if it is not set.
    pub const fn max_buffered(mut self, messages: usize) -> Self {
        self.common.set_max_buffered(messages);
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
        self.common.limits.bytes = bytes;
        self
    }

    /// Sets how many pulls of one queue may be in flight. Default 16, from 1 to 256.
    ///
    /// A broker returns 32 messages for a pull, or 8 old ones. So while a queue has a backlog, the consumer makes as many pulls at once as the
    /// application takes responses in two round trips. Messages are delivered in their order all the same. An idle queue or a slow application
    /// has one pull, and so has a queue for 3 s after a pull has failed.
    ///
    /// With a filter that passes more than about one message in 25, these pulls overlap, and fetch about a
    /// third more than is needed.
    #[doc(alias("pipelining", "depth"))]
    pub const fn max_pulls_per_queue(mut self, pulls: usize) -> Self {
        self.fetch.max_pulls = pulls;
        self
    }

    /// Sets the maximum length of a compressed body after its decompression. Default 32 MiB, at least 1. A message with a longer one is
    /// [unreadable](Self::on_unreadable).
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

    /// Sets how long a broker without messages holds a request. Default 15 s, at most 30 s.
    pub const fn poll_time(mut self, time: Duration) -> Self {
        self.common.poll_time = time;
        self
    }

    /// Waits for topics that do not exist yet, with a warning a minute. By default, a missing topic is an error of `receive`.
    pub const fn wait_for_topic(mut self) -> Self {
        self.common.wait_for_topic = true;
        self
    }

    /// Sets a function that is called for each message that cannot be read, before the offset passes it. Default: none. In any case the message
    /// is logged and counted. The function should not block. Its panic is caught.
    pub fn on_unreadable(mut self, report: impl Fn(&CorruptMessage) + Send + Sync + 'static) -> Self {
        self.common.on_unreadable = Some(Arc::new(report));
        self
    }

    /// As [`PopConsumerBuilder::before_process`](crate::PopConsumerBuilder::before_process). Default: none.
    pub fn before_process(
        mut self,
        complete: impl Fn(&ReceivedMessage, &Span) + Send + Sync + 'static,
    ) -> Self {
        self.common.before_process = Some(Arc::new(complete));
        self
    }

    /// Sets a function that is called with queues that the member has taken, before their first message. Default: none.
    ///
    /// Each call has queues of one broker, also those of the retry topic. The function should not block. Its panic is caught.
    pub fn on_assigned(mut self, assigned: impl Fn(&[MessageQueue]) + Send + Sync + 'static) -> Self {
        self.settings.on_assigned = Some(Arc::new(assigned));
        self
    }

    /// The same for queues that it gives up: after their last message, and before they are released to the next owner. Default: none.
    ///
    /// Handlers that have outlasted the [`handover_timeout`](Self::handover_timeout) may still be running.
    /// If the member has lost a lock, for example because its process was stopped, another one may have the queue already.
    pub fn on_revoked(mut self, revoked: impl Fn(&[MessageQueue]) + Send + Sync + 'static) -> Self {
        self.settings.on_revoked = Some(Arc::new(revoked));
        self
    }

    /// Sets a function that chooses where a queue begins, each time the member takes it. Default: none. It serves applications that keep
    /// their offsets in a database of their own.
    ///
    /// It is awaited after the previous owner has released the queue, and before the first pull. With `None`, the queue begins as without this
    /// setting. The member still commits to the broker, so that operators see the lag. The function is not called for the retry topic.
    /// Such a member refuses the messages of `mqadmin queryMsgById`, which would come out of turn.
    ///
    /// After an error, a panic, a negative offset or the [`process_timeout`](Self::process_timeout), it is called again within 3 s. Only its
    /// own queue waits, which the log and the [status](crate::ReceiveError::Hook) show.
    ///
    /// # Cancel safety
    ///
    /// The future is dropped if the member gives the queue up meanwhile, or a seek or a reset moves it.
    #[doc(alias("OffsetStore", "external offsets", "exactly once"))]
    pub fn choose_start<F, E>(mut self, choose: impl Fn(MessageQueue) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Option<QueuePosition>, E>> + Send + 'static,
        E: fmt::Display + 'static,
    {
        self.fetch.choose_start = Some(Hook::new("choose_start", move |queue| {
            let chosen = choose(queue);
            async move {
                match chosen.await {
                    Ok(Some(QueuePosition::Offset(offset @ ..0))) => {
                        Err(format!("it has returned the negative offset {offset}"))
                    }
                    chosen => chosen.map_err(|error| describe_error(&error)),
                }
            }
        }));
        self
    }

    /// Sets a function that is awaited for each queue that the member gives up: after the handlers of the queue have ended, and before its
    /// lock is released. Default: none. It is not called for the retry topic, and cannot be after a crash.
    ///
    /// So that it comes after the last handler, a member with this function stops those that outlast the `handover_timeout`.
    ///
    /// Failures are treated as those of [`choose_start`](Self::choose_start). An ordered member waits for the lock. An unordered one waits for
    /// the handlers and this function together only as long as [`handover_timeout`](Self::handover_timeout) says.
    ///
    /// # Cancel safety
    ///
    /// After the `handover_timeout`, the future is dropped, and the queue is released with a warning. A shutdown does that when it stops the
    /// handlers, or after 0.5 s if that is later.
    pub fn before_release<F, E>(
        mut self,
        release: impl Fn(ReleasedQueue) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + 'static,
    {
        self.settings.before_release = Some(Hook::new("before_release", release));
        self
    }

    fn check(&self) -> Result<(), BuildError> {
        let fetch = &self.fetch;
        let settings = &self.settings;
        let is_within =
            |time, seconds| (Duration::from_millis(1)..=Duration::from_secs(seconds)).contains(time);
        fetch.check()?;
        check("start", !matches!(fetch.start, QueuePosition::Offset(..0)), "must be no negative offset")?;
        check("max_span", fetch.max_span != Some(0), "must be at least 1")?;
        check("handover_timeout", is_within(&settings.handover_timeout, 30), "must be 1 ms to 30 s")?;
        check("rebalance_interval", is_within(&settings.rebalance_interval, 20), "must be 1 ms to 20 s")?;
        check("commit_interval", is_within(&fetch.commit_interval, 3_600), "must be 1 ms to 1 hour")
    }

    /// The settings of each topic. The retry topic is the last one.
    pub(super) fn checked_topics(&self) -> Result<Vec<ConsumerSettings>, BuildError> {
        self.check()?;
        let names: BTreeSet<_> = self.subscriptions.iter().map(|(topic, _)| topic).collect();
        check("subscribe", !names.is_empty(), "must name at least one topic")?;
        check("subscribe", names.len() == self.subscriptions.len(), "must name each topic once")?;
        let has_retries = names.iter().any(|topic| topic.starts_with(RETRY_PREFIX));
        check(
            "subscribe",
            !has_retries,
            "must name no retry topic: that of the group is received in any case",
        )?;
        let subscribed =
            self.subscriptions.iter().cloned().map(|(topic, filter)| self.common.for_topic(topic, filter));
        let topics: Vec<_> =
            subscribed.chain(self.settings.broadcast.is_none().then(|| self.common.clone())).collect();
        topics.iter().try_for_each(|topic| topic.check(validate::existing_topic))?;
        Ok(topics)
    }
}

impl fmt::Debug for GroupConsumerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupConsumerBuilder")
            .field("group", &Excerpt::name(&self.common.group))
            .finish_non_exhaustive()
    }
}

/// The rules of members that divide the queues.
const CLUSTERING: Rules = Rules {
    is_exclusive: true,
    has_retry_topic: true,
    has_dead_letters: true,
    drop_is_failure: true,
    fills_gaps: true,
    has_strict_shares: false,
    keeps_statistics: true,
    // A Java member may have begun a young queue at 0, and not have committed yet.
    young_queues: Uncommitted::Zero,
};

/// The rules of a member that reads all queues. The retry topic and the dead letters belong to the whole group, so it uses neither.
const BROADCASTING: Rules = Rules {
    is_exclusive: false,
    has_retry_topic: false,
    has_dead_letters: false,
    // Failed messages stay in the buffer, and one queue must not fill it with them.
    has_strict_shares: true,
    young_queues: Uncommitted::NotFound,
    ..CLUSTERING
};
