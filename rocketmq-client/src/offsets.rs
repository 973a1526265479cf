//! Reading and committing the offsets of many queues.
//!
//! [`Client::offsets`](crate::Client::offsets) returns an [`Offsets`] handle. Its methods return
//! [`OffsetResults`], which hold an offset or an error for each queue.

mod brokers;
mod error;
mod fan_out;
mod operation;
mod order;
mod read;
mod results;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    num::NonZeroUsize,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;

use self::{
    brokers::Servers,
    fan_out::{CallLimits, run},
    operation::OffsetOperation,
    order::DistinctQueues,
    read::CommittedTopics,
};
pub use self::{
    error::{OffsetError, OffsetStage},
    operation::TimeBoundary,
    results::{OffsetResults, OffsetsError},
};
use crate::{
    cluster::{
        brokers::{address_check::OptionalAddressCheck, read_limits::Reader},
        time_limit::TimeLimit,
    },
    core::ClientCore,
    message::{queue::MessageQueue, validate},
    protocol::{
        offsets::{committed_offset::Uncommitted, reset_offset::OffsetReset},
        route::{QueueData, TopicRoute},
        static_topic::static_queues,
    },
    runtime::futures::{BoxFuture, boxed},
};

/// A handle for reading and committing the offsets of many queues. One deadline covers each whole call. Cheap
/// to clone.
///
/// A call returns one result per queue, in input order. An unresponsive queue or broker does not delay the
/// other queues. At the deadline, its result is [`OffsetError::DeadlineExpired`], with the stage that it
/// reached. Failed reads are retried until the deadline, and follow a broker that moves to a new address.
///
/// Across all of a client's calls, at most one read per queue and by default 8 per broker are in flight (see
/// [`ClientBuilder::max_reads_per_broker`](crate::ClientBuilder::max_reads_per_broker)). A read that its
/// caller has abandoned still counts against these limits until the broker responds or the connection closes,
/// for up to 30 s (5 s at a proxy).
///
/// For more than 32 queues of a topic at one broker, [`earliest`](Self::earliest), [`latest`](Self::latest)
/// and [`committed`](Self::committed) also ask the broker for a list of all their offsets, which counts as
/// one read. They then take a few round trips, however many queues there are. Static topics, proxies, and
/// brokers that refuse the list need one request per queue, as do the other methods. So can a queue for which
/// a group is listed with offset 0, which may also mean that it has no commit. At the default
/// [`concurrency`](Self::concurrency), 1,000 such requests take 250 round trips, so raise that or the
/// [`timeout`](Self::timeout) for a distant broker.
///
/// # Examples
///
/// ```no_run
/// use rocketmq_client::Client;
///
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::builder().namesrv("127.0.0.1:9876").build()?;
/// let offsets = client.offsets();
/// let queues = offsets.queues("orders").await?;
/// for (queue, latest) in offsets.latest(queues).await {
///     match latest {
///         Ok(offset) => println!("{queue}: {offset}"),
///         Err(error) => println!("{queue}: {error}"),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Offsets {
    pub(crate) client: Arc<ClientCore>,
    /// Who makes the calls. Each group's consumers have their own read limit.
    caller: Reader,
    /// The topics with a confirmed commit, shared by one consumer's calls. Other calls start with an empty
    /// set.
    committed: Option<CommittedTopics>,
    address_check: OptionalAddressCheck,
    pub(crate) limits: CallLimits,
    logging: Logging,
}

/// Which calls with failures get a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Logging {
    Each,
    /// At most one line per minute and broker, because the caller retries.
    Repeated,
    /// None, because the caller reports their failures.
    Never,
}

impl Offsets {
    pub(crate) const fn new(client: Arc<ClientCore>) -> Self {
        let limits = CallLimits {
            time: TimeLimit::Call(DEFAULT_TIMEOUT),
            restarts: false,
            concurrency: DEFAULT_CONCURRENCY,
            servers: Servers { replicas: false, unlisted: false },
        };
        Self {
            client,
            caller: Reader::Other,
            committed: None,
            address_check: None,
            limits,
            logging: Logging::Each,
        }
    }

    /// A handle for the client's own calls. They have no fixed deadline, and continue as long as the brokers
    /// keep responding.
    pub(crate) const fn internal(client: Arc<ClientCore>) -> Self {
        let mut offsets = Self::new(client);
        offsets.limits.time = TimeLimit::Silence;
        offsets
    }

    /// Rate-limits the failure log, for a caller that retries until it succeeds.
    pub(crate) fn repeated(self) -> Self {
        Self { logging: Logging::Repeated, ..self }
    }

    /// Disables the failure log, for a caller that reports failures itself.
    pub(crate) fn unlogged(self) -> Self {
        Self { logging: Logging::Never, ..self }
    }

    /// Reads from a replica while the master is down. Its offsets may be outdated.
    pub(crate) const fn with_replicas(mut self) -> Self {
        self.limits.servers.replicas = true;
        self
    }

    /// Makes the calls for the consumers of `group`, so that they do not wait for the calls of other groups.
    pub(crate) fn for_consumers_of(mut self, group: &Arc<str>, address_check: OptionalAddressCheck) -> Self {
        // Also reach brokers that have left the route: without the final commit, a queue's next owner would
        // redeliver messages.
        self.limits.servers.unlisted = true;
        // The group has its own limit, so a call may use all of it.
        self.limits.concurrency = self.client.reads.max();
        Self {
            caller: Reader::Consumer(Arc::clone(group)),
            committed: Some(Arc::default()),
            address_check,
            ..self
        }
    }

    /// Sets the timeout for each call, including route lookups. Default 5 s. [`Duration::MAX`] means no
    /// limit.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.limits.time = TimeLimit::Call(timeout);
        self
    }

    /// Sets how many queues a call reads concurrently on each broker. Default 4.
    ///
    /// A read stops counting after 250 ms, so that slow queues do not starve the others.
    #[must_use]
    pub const fn concurrency(mut self, concurrency: NonZeroUsize) -> Self {
        self.limits.concurrency = concurrency;
        self
    }

    /// Returns the readable queues of `topic`, ordered by broker and queue id.
    ///
    /// # Errors
    ///
    /// Fails if the topic name is invalid, or its route is not found within the timeout.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn queues(&self, topic: &str) -> Result<Vec<MessageQueue>, OffsetError> {
        validate::existing_topic(topic).map_err(OffsetError::InvalidTopic)?;
        self.client.ensure_running();
        let topic: Arc<str> = topic.into();
        let has_queues = |route: &TopicRoute| !route.queue_datas.is_empty();
        let route = self.client.routes.whole(&topic, self.limits.time, &has_queues).await;
        let route = route.map_err(|error| OffsetError::Route(error.into_route_error(&topic)))?;
        Ok(readable_queues(&topic, &route))
    }

    /// Returns the offset of the oldest message still stored in each queue, or 0 if the queue never had a
    /// message.
    ///
    /// The offset refers to the broker's main log. A compacted topic keeps older messages, which a consumer
    /// receives from [`QueuePosition::Earliest`](crate::QueuePosition::Earliest).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, requests that have not been written yet are cancelled.
    pub async fn earliest(&self, queues: impl IntoIterator<Item = MessageQueue>) -> OffsetResults<i64> {
        self.run(OffsetOperation::Earliest, queues, position).await
    }

    /// Returns each queue's end offset, which is the offset that its next message will get.
    ///
    /// # Cancel safety
    ///
    /// As for [`earliest`](Self::earliest).
    pub async fn latest(&self, queues: impl IntoIterator<Item = MessageQueue>) -> OffsetResults<i64> {
        self.run(OffsetOperation::Latest, queues, position).await
    }

    /// Returns, for each queue, the offset of the message stored at `time`. `boundary` selects the message if
    /// there is no exact match, or more than one. The offset is 0 if the queue never had a message.
    ///
    /// Brokers older than 5.1.1 (5.1.4 for the upper boundary) only return a message near the time. The
    /// client then refines the result by reading neighbouring messages as the `TOOLS_CONSUMER` group. If the
    /// broker rejects those reads, a warning is logged and the lower boundary may be too early.
    ///
    /// # Cancel safety
    ///
    /// As for [`earliest`](Self::earliest).
    pub async fn at_time(
        &self,
        time: SystemTime,
        boundary: TimeBoundary,
        queues: impl IntoIterator<Item = MessageQueue>,
    ) -> OffsetResults<i64> {
        self.run(OffsetOperation::at_time(time, boundary), queues, position).await
    }

    /// Like [`earliest`](Self::earliest), but passes the expired messages that version 4 still lists. This
    /// reads messages there as `group`, usually one per queue.
    pub(crate) async fn first_stored(&self, group: &str, queues: Vec<MessageQueue>) -> OffsetResults<i64> {
        self.run(OffsetOperation::FirstStored { group: group.into() }, queues, position).await
    }

    /// Returns, for each queue, an offset no greater than the queue's end offset at `time`. Behind a proxy,
    /// this reads one message per queue as `group`.
    pub(crate) async fn end_before(
        &self,
        time: Instant,
        group: &str,
        queues: Vec<MessageQueue>,
    ) -> OffsetResults<i64> {
        self.run(OffsetOperation::EndBefore { time, group: group.into() }, queues, position).await
    }

    /// Returns the offset that the consumer `group` has committed for each queue. `None` if it has committed
    /// none, or does not exist.
    ///
    /// Brokers before 5.0 may report 0 when nothing is committed, so the client verifies a 0 with up to two
    /// more requests. If the broker refuses or ignores them, or the queue is not writable, the result is 0
    /// and a warning is logged.
    ///
    /// # Cancel safety
    ///
    /// As for [`earliest`](Self::earliest).
    pub async fn committed(
        &self,
        group: &str,
        queues: impl IntoIterator<Item = MessageQueue>,
    ) -> OffsetResults<Option<i64>> {
        self.committed_or(Uncommitted::NotFound, group, queues).await
    }

    pub(crate) async fn committed_or(
        &self,
        otherwise: Uncommitted,
        group: &str,
        queues: impl IntoIterator<Item = MessageQueue>,
    ) -> OffsetResults<Option<i64>> {
        self.run(OffsetOperation::Committed { group: group.into(), otherwise }, queues, |offset| offset).await
    }

    /// Like [`committed`](Self::committed), for the checks of a consumer of `group`. It does not verify an
    /// old broker's 0, so all requests are cheap, and more of them may be in flight.
    pub(crate) async fn reported(
        &self,
        group: &Arc<str>,
        queues: Vec<MessageQueue>,
    ) -> OffsetResults<Option<i64>> {
        let mut checks = Self { caller: Reader::Check(Arc::clone(group)), ..self.clone() };
        checks.limits.concurrency = self.client.reads.max_of(&checks.caller);
        checks.run(OffsetOperation::Reported { group: Arc::clone(group) }, queues, |offset| offset).await
    }

    /// Like [`committed`](Self::committed), but with one plain request for each queue. Version 4 may then
    /// report a missing offset as 0.
    #[cfg(feature = "cli")]
    pub(crate) async fn committed_or_zero(
        &self,
        group: &str,
        queues: Vec<MessageQueue>,
    ) -> OffsetResults<Option<i64>> {
        self.run(OffsetOperation::Reported { group: group.into() }, queues, |offset| offset).await
    }

    /// Commits the next offset that the consumer `group` will read, for each queue. If a queue is passed in
    /// more than once, the last offset wins. Brokers also accept an offset past the end of the queue.
    ///
    /// The group must exist at the broker, which creates it when its first consumer connects. Otherwise the
    /// result is an [`OffsetError::Operation`] with status 26. 4.x brokers accept commits for any group.
    ///
    /// A broker can lose one of a group's first two commits to a topic if it handles them concurrently. So
    /// each call sends its first commit per topic and broker on its own, and these first commits are
    /// serialized across the client. A commit with an unknown outcome is not retried, because the retry could
    /// overwrite a later commit.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the offsets may be committed.
    pub async fn commit(
        &self,
        group: &str,
        offsets: impl IntoIterator<Item = (MessageQueue, i64)>,
    ) -> OffsetResults<()> {
        let offsets: Vec<_> = offsets.into_iter().collect();
        let queues: Vec<_> = offsets.iter().map(|(queue, _)| queue.clone()).collect();
        let offsets = offsets.into_iter().collect();
        self.run(OffsetOperation::Commit { group: group.into(), offsets }, queues, |_| ()).await
    }

    /// Returns the offsets at which `group` resumes after a broker has forwarded `resets`. Offsets from an
    /// old broker's approximate time search are corrected. If the exact search fails, that is logged and they
    /// are kept. Cancel safe.
    pub(crate) fn after_resets<'a>(
        &'a self,
        group: &'a str,
        resets: BTreeMap<MessageQueue, OffsetReset>,
    ) -> BoxFuture<'a, BTreeMap<MessageQueue, i64>> {
        boxed(async move {
            let mut offsets: BTreeMap<_, _> =
                resets.iter().map(|(queue, reset)| (queue.clone(), reset.offset)).collect();
            for time in resets.values().filter_map(|reset| reset.near).collect::<BTreeSet<_>>() {
                let queues = resets.iter().filter(|(_, reset)| reset.near == Some(time));
                let queues = Vec::from_iter(queues.map(|(queue, _)| queue.clone()));
                let (exact, committed) = tokio::join!(
                    self.at_time(time, TimeBoundary::Lower, queues.clone()),
                    self.committed_or(Uncommitted::Zero, group, queues)
                );
                for ((queue, exact), (_, committed)) in exact.into_iter().zip(committed) {
                    let (Ok(exact), Some(named)) = (exact, offsets.get_mut(&queue)) else { continue };
                    // The nearest message is at most one offset too early. But for a rewind-only reset the
                    // broker may return the committed offset, which must not be advanced.
                    let is_one_early =
                        exact - 1 == *named && committed.is_ok_and(|offset| offset != Some(*named));
                    if exact < *named || is_one_early {
                        *named = exact;
                    }
                }
            }
            offsets
        })
    }

    async fn run<T>(
        &self,
        operation: OffsetOperation,
        queues: impl IntoIterator<Item = MessageQueue>,
        value: impl Fn(Option<i64>) -> T,
    ) -> OffsetResults<T> {
        let name = operation.name();
        let group = operation.group().or(self.caller.group()).cloned();
        let queues: DistinctQueues = queues.into_iter().collect();
        let outcomes = run(
            &self.client,
            self.caller.clone(),
            self.committed.clone().unwrap_or_default(),
            self.address_check.clone(),
            self.limits,
            operation,
            queues,
        )
        .await;
        let is_logged = |broker: &str| match self.logging {
            Logging::Each => true,
            Logging::Repeated => self.client.log.is_due(broker),
            Logging::Never => false,
        };
        let results = OffsetResults::new(self.limits.time.time(), outcomes, value);
        results.measure(name);
        // After a reset, the broker ignores a consumer's commits until the consumer has applied the reset.
        // That is expected, and the reset is logged separately.
        let is_reset = self.caller.is_consumer()
            && results.iter().filter_map(|(_, result)| result.err()).all(OffsetError::is_ignored_commit);
        if !is_reset {
            results.log(name, group.as_deref(), is_logged);
        }
        results
    }
}

impl fmt::Debug for Offsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Offsets").field("limits", &self.limits).finish_non_exhaustive()
    }
}

/// The readable queues of a route, ordered by broker and number.
pub(crate) fn readable_queues(topic: &Arc<str>, route: &TopicRoute) -> Vec<MessageQueue> {
    let mut entries: Vec<_> =
        route.queue_datas.iter().filter(|entry| entry.perm & TopicRoute::PERM_READ != 0).collect();
    entries.sort_by(|one, other| one.broker_name.cmp(&other.broker_name));
    if !route.topic_queue_mapping_by_broker.is_empty() {
        let mut queues: Vec<_> = static_queues(&route.topic_queue_mapping_by_broker)
            .into_iter()
            .filter(|(_, broker)| entries.iter().any(|entry| entry.broker_name == *broker))
            .map(|(id, broker)| MessageQueue::new(topic.clone(), broker, id))
            .collect();
        queues.sort();
        return queues;
    }
    let queues = |entry: &&QueueData| {
        let first = MessageQueue::new(topic.clone(), entry.broker_name.as_str(), 0);
        (0..u32::try_from(entry.read_queue_nums).unwrap_or(0)).map(move |id| first.clone().with_id(id))
    };
    entries.iter().flat_map(queues).collect()
}

/// Brokers return -1 for a queue that never had a message.
fn position(offset: Option<i64>) -> i64 {
    offset.unwrap_or_default().max(0)
}

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_CONCURRENCY: NonZeroUsize = NonZeroUsize::new(4).expect("not zero");
