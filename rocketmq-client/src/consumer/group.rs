//! The consumer that divides the queues of its topics with the other members of its group.
//!
//! This folder decides which queues a member has. The folder `fetch` pulls, hands out and commits their messages.
//!
//! # Parts
//!
//! | part | files | owner |
//! |---|---|---|
//! | `Member`: the id, the settings and the fetcher | `member.rs`, `builder.rs` | an `Arc` in the handles and in each task |
//! | the main task, which calculates the member's *share* of the queues | `rebalance.rs`, `allocation.rs` | the handles start it; it ends after the close |
//! | one task for each topic, which reports the route | `routes.rs` | the main task |
//! | one task for each server, which registers the member and reports the list of members | `membership.rs` | the main task |
//! | one task for each broker, which takes and releases queues | `assignment.rs` | the main task |
//! | the tasks that pull and commit | in `fetch` | the task of their broker |
//! | the requests that a member can do without | `optional.rs` | `Member` |
//! | the responses to operators | `operators.rs` | the client calls them for the requests of brokers |
//!
//! # The life of a message
//!
//! 1. The main task learns the route and the members, and finds that the message's queue is in the share.
//! 2. The task of the broker waits for the lock of the queue, which the previous owner releases after its last commit.
//! 3. The queue is pulled from the committed offset, and the message waits in the buffer.
//! 4. The application gets it as a [`GroupDelivery`] (`delivery.rs`), or in a handler of `run`.
//! 5. An ack finishes the message, and a later commit passes it. A failed message goes through the retry topic, or is repeated in place.
//!
//! When the queue leaves the share, the member stops pulling, finishes the messages in progress, commits and unlocks, in this order. A member
//! that closes does so for all its queues, and then leaves the group.

mod allocation;
mod assignment;
mod builder;
mod delivery;
mod member;
mod membership;
mod operators;
mod optional;
mod rebalance;
mod released;
mod routes;

use std::{fmt, num::NonZeroUsize, pin::Pin, sync::Arc, time::Duration};

use futures_core::Stream;
use tokio::time::{Instant, timeout};
use tokio_util::task::TaskTracker;

use self::member::Member;
pub use self::{
    allocation::{Allocation, AllocationStrategy},
    builder::GroupConsumerBuilder,
    delivery::GroupDelivery,
    member::GroupShutdownReport,
    released::ReleasedQueue,
};
use super::{
    delivery::{
        handler::report::ConsumerReport,
        message_stream::MessageStream,
        receive::{BatchLimit, DeliverySource, receive, receive_batch},
        run::{run, run_batches},
    },
    error::ReceiveError,
    fetch::{
        buffer::{Buffer, Phase},
        commit,
        delivery::Fetched,
        fetcher::stop_time,
        receive::FetchSource,
    },
    long_poll::MIN_PAUSE,
    offsets::position::QueuePosition,
    status::{
        monitor::START_TIMEOUT,
        snapshot::{ConsumerState, ConsumerStatus},
    },
};
use crate::{
    core::{DrainedConsumer, ShutdownReport},
    error::{build::BuildError, operation::OperationError},
    message::{queue::MessageQueue, received::ReceivedMessage},
    offsets::OffsetResults,
    runtime::futures::{boxed, join_all},
};

/// A member of a consumer group that divides the queues with the other members, also those of Java and Go. A handle is cheap to clone.
///
/// Each message is processed at least once: the committed offset of a queue is that of its first unfinished message. When a queue moves between
/// two such consumers, the old owner finishes and commits before the new one reads, so no message is repeated. It works with brokers of version
/// 4.9 or later, and behind the proxy.
///
/// Dropping the last handle [closes](Self::close) it. At the end of a process, [`shutdown`](Self::shutdown) waits for that.
///
/// # Examples
///
/// ```no_run
/// use std::num::NonZeroUsize;
/// use rocketmq_client::{Client, HandlerError, MessageFilter, ReceivedMessage};
///
/// async fn bill(message: ReceivedMessage) -> Result<(), HandlerError> {
///     println!("{}: {}", message.topic(), str::from_utf8(message.body())?);
///     Ok(())
/// }
///
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::builder().namesrv("127.0.0.1:9876").build()?;
/// let consumer = client
///     .group_consumer("billing")
///     .subscribe("orders", MessageFilter::tags(["paid"]))
///     .subscribe("refunds", MessageFilter::All)
///     .build()?;
/// consumer.spawn(NonZeroUsize::new(20).unwrap(), bill).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[doc(alias("DefaultMQPushConsumer", "PushConsumer"))]
pub struct GroupConsumer(Arc<GroupConsumerState>);

/// The state of the handles. No task holds it, so the drop of the last handle closes the member.
struct GroupConsumerState {
    member: Arc<Member>,
}

impl GroupConsumerBuilder {
    /// Checks the settings and creates the consumer. It joins its group at [`GroupConsumer::start`] or the first [`GroupConsumer::receive`].
    ///
    /// # Errors
    ///
    /// The first invalid setting. [`BuildError::GroupMemberExists`] if the client has another consumer of the group that has not ended.
    /// [`BuildError::OffsetFile`] for the file of [`broadcast`](Self::broadcast), which this call reads and writes on the calling thread.
    pub fn build(self) -> Result<GroupConsumer, BuildError> {
        let member = Arc::new(Member::new(self)?);
        let client = &member.client;
        client.group_members.add(&member.group, &member, &client.registration.subscriptions)?;
        client.consumers.add(&member);
        Ok(GroupConsumer(Arc::new(GroupConsumerState { member })))
    }
}

impl GroupConsumer {
    /// Joins the group, and waits until each queue in the member's share has its position, or is still locked by its previous owner.
    ///
    /// The call is optional: the first [`receive`](Self::receive) joins as well.
    ///
    /// # Errors
    ///
    /// A [permanent](ReceiveError::is_permanent) error at once. Any other one after 10 s, also at only one of the brokers; so does a
    /// missing topic with `wait_for_topic`. Servers that respond slowly are waited for.
    /// The consumer can be used after an error, and the method can be called again.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. The consumer stays a member.
    pub async fn start(&self) -> Result<(), ReceiveError> {
        let member = self.ensure_running();
        let mut division = member.is_divided.subscribe();
        let mut listed_at = None;
        let ready = async {
            loop {
                let is_divided = *division.borrow_and_update();
                member.fetcher.monitor().ready().await?;
                if is_divided {
                    // A new group needs its start, also in a topic of which this member has no queue.
                    // If no broker responds, the owners of the queues report that.
                    join_all(member.subscribed().map(|topic| topic.start.decide())).await;
                    member.fetcher.monitor().started();
                    return Ok(());
                }
                // All brokers have responded, but their lists of members may stay incomplete.
                let waited = listed_at.get_or_insert_with(Instant::now).elapsed();
                if waited >= 2 * START_TIMEOUT && !*division.borrow() {
                    let broker = self.status().brokers.pop().map(|broker| broker.name).unwrap_or_default();
                    return Err(ReceiveError::at(&broker, OperationError::Silent { elapsed: waited }));
                }
                drop(timeout(MIN_PAUSE, division.changed()).await);
            }
        };
        tokio::select! {
            biased;
            () = member.fetcher.closing.cancelled() => Err(ReceiveError::Closed),
            ready = ready => ready,
            never = member.fetcher.task.keep_running(|| _ = self.ensure_running()) => match never {},
        }
    }

    /// Starts the main task, unless it runs or the member is closed.
    fn ensure_running(&self) -> &Member {
        let member = &self.0.member;
        if !member.fetcher.task.is_running() && !member.fetcher.closing.is_cancelled() {
            start_task(member);
        }
        member
    }

    pub(super) fn source(&self) -> impl DeliverySource<Delivery = Fetched> {
        FetchSource { fetcher: &self.0.member.fetcher, ensure_running: || _ = self.ensure_running() }
    }

    /// The id under which brokers and `mqadmin` list this member. Each consumer has a new one, which contains the
    /// [`instance_name`](crate::ClientBuilder::instance_name) of its client.
    #[must_use]
    pub fn member_id(&self) -> &str {
        &self.0.member.id
    }

    /// The queues that the member has taken and not released yet, in order. They include those of the topic `%RETRY%<group>`.
    #[must_use]
    pub fn assignment(&self) -> Vec<MessageQueue> {
        self.0.member.fetcher.window.read(|buffer| buffer.queues().map(|queue| queue.name.clone()).collect())
    }

    /// Returns the state of the consumer, and which name servers and brokers cannot be asked at the moment, over all topics.
    #[must_use]
    pub fn status(&self) -> ConsumerStatus {
        let Member { fetcher, is_divided, .. } = &*self.0.member;
        fetcher.monitor().status(match (fetcher.closing.is_cancelled(), *is_divided.borrow()) {
            (true, _) => ConsumerState::Closed,
            (false, true) => ConsumerState::Running,
            (false, false) => ConsumerState::NotStarted,
        })
    }

    /// Waits for the next message that may begin. In an ordered consumer, that is once the previous one of its queue or key is settled.
    ///
    /// # Errors
    ///
    /// Only [permanent](ReceiveError::is_permanent) ones: all brokers reject the consumer or lack its group, or a topic does not exist. The consumer
    /// keeps its queues, and a later call can succeed. Other failures are logged, and [`status`](Self::status) has them.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the future is dropped.
    pub async fn receive(&self) -> Result<GroupDelivery, ReceiveError> {
        receive(&self.source()).await.map(GroupDelivery)
    }

    /// Waits for the next message, and returns it with those that are buffered, up to `max` in all. It does not wait for a batch to fill.
    ///
    /// In an ordered consumer, a batch has consecutive messages of one queue, except for those whose key is in progress elsewhere. Later ones
    /// wait until all of these are settled, and those that fail are repeated in their order. A batch ends once its bodies have
    /// [`GroupConsumerBuilder::max_buffered_bytes`] after their decompression.
    ///
    /// # Errors
    ///
    /// As for [`receive`](Self::receive). An error after the first message is left for the next call.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the future is dropped.
    pub async fn receive_batch(&self, max: NonZeroUsize) -> Result<Vec<GroupDelivery>, ReceiveError> {
        self.receive_batch_within(max, Duration::ZERO).await
    }

    /// Waits for the next message, and then up to `wait` until there are `max`. It is [`receive_batch`](Self::receive_batch) otherwise.
    ///
    /// A batch may be larger than `max_buffered`. It stops waiting at a [`GroupConsumerBuilder::max_span`], and does not delay a
    /// hand-over. In an ordered consumer, it does not wait for new messages while another queue has a backlog.
    ///
    /// # Errors
    ///
    /// As for [`receive_batch`](Self::receive_batch).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: if the future is dropped, the messages that it has collected go back into the buffer.
    #[doc(alias("linger", "chunks_timeout"))]
    pub async fn receive_batch_within(
        &self,
        max: NonZeroUsize,
        wait: Duration,
    ) -> Result<Vec<GroupDelivery>, ReceiveError> {
        let batch = receive_batch(&self.source(), BatchLimit { max, wait }).await?;
        Ok(batch.into_iter().map(GroupDelivery).collect())
    }

    /// The messages as a stream, which ends when the consumer is closed. After an error it continues.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the stream, or the future of its next item, is dropped.
    pub fn messages(&self) -> impl Stream<Item = Result<GroupDelivery, ReceiveError>> + Send + Unpin + use<> {
        let consumer = self.clone();
        MessageStream::new(move || {
            let consumer = consumer.clone();
            async move { consumer.receive().await }
        })
    }

    /// Processes messages with `process`, up to `concurrency` at the same time, until the consumer is closed.
    ///
    /// A message is finished when its future returns `Ok`. An error, a panic or the [`GroupConsumerBuilder::process_timeout`] is logged as by
    /// [`PopConsumer::run`](crate::PopConsumer::run), and leads to a [retry](GroupDelivery::retry), unless a [`HandlerError`](crate::HandlerError)
    /// chooses otherwise. A future is dropped when the time of a shutdown is up, or 5 s after a reset of the offsets. An ordered member, or one
    /// with `before_release`, also drops it if it loses its queue, or after the [`GroupConsumerBuilder::handover_timeout`].
    ///
    /// Each future has a task to itself while it runs. One that blocks its thread delays other tasks, also those that renew locks: use `tokio::task::spawn_blocking`.
    ///
    /// # Errors
    ///
    /// As for [`receive`](Self::receive), once the messages in progress are finished. A closed consumer is no error. The member keeps its
    /// queues after an error: call `run` again, or shut it down.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the messages in progress are stopped, and delivered again.
    #[doc(alias("MessageListenerConcurrently", "MessageListenerOrderly"))]
    pub async fn run<F, E>(
        &self,
        concurrency: NonZeroUsize,
        process: impl Fn(ReceivedMessage) -> F,
    ) -> Result<ConsumerReport, ReceiveError>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        run(&self.source(), concurrency, process).await
    }

    /// As [`run`](Self::run), for the batches of [`receive_batch_within`](Self::receive_batch_within), up to `concurrency` at the same time.
    ///
    /// A batch that fails is [narrowed down](crate::MessageConsumer::run_batches) by further calls, so that only a bad message becomes a dead
    /// letter. The handler can also [name the messages](crate::HandlerError::for_messages) that have failed.
    ///
    /// # Errors
    ///
    /// As for [`run`](Self::run), whose cancel safety applies as well.
    #[doc(alias("consumeMessageBatchMaxSize", "bulk"))]
    pub async fn run_batches<F, E>(
        &self,
        concurrency: NonZeroUsize,
        max: NonZeroUsize,
        wait: Duration,
        process: impl Fn(Vec<ReceivedMessage>) -> F,
    ) -> Result<ConsumerReport, ReceiveError>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        run_batches(&self.source(), concurrency, BatchLimit { max, wait }, process).await
    }

    /// Continues each of `queues` at `position`. Returns those that it has not moved, because the member does not have them or is giving
    /// them up.
    ///
    /// Buffered messages are dropped. Handlers of earlier messages run to their end, and their acks have no effect. The next commit has the
    /// new offset. A position other than an offset is looked up first, and is forgotten if the queue changes its owner meanwhile.
    #[must_use = "queues of other members are not moved"]
    pub fn seek(
        &self,
        queues: impl IntoIterator<Item = MessageQueue>,
        position: QueuePosition,
    ) -> Vec<MessageQueue> {
        let seek = |buffer: &mut Buffer, name: &MessageQueue| {
            let id = buffer.find(name)?;
            if buffer.get(id)?.phase() != Phase::Active {
                // The queue is on its way to another member.
                return None;
            }
            buffer.update(id, |queue| queue.choose(position))
        };
        queues
            .into_iter()
            .filter(|name| self.0.member.fetcher.update(|buffer| seek(buffer, name)).is_none())
            .collect()
    }

    /// Commits the offsets that have changed, without waiting for the [`GroupConsumerBuilder::commit_interval`]. Returns the results for
    /// their queues. An offset that has failed is part of the next commit.
    ///
    /// The offset of a queue is that of its first unfinished message, so a handler cannot commit its own message.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the offsets may be committed. The next commit repeats them.
    pub async fn commit(&self) -> OffsetResults<()> {
        commit::commit_changed(&self.0.member.fetcher).await
    }

    /// Delivers no messages of `queues` until [`resume`](Self::resume), also if the member takes them later. It stays their owner, and keeps
    /// what it has buffered.
    ///
    /// If a paused queue is handed over, the next owner repeats the messages that had overtaken an unfinished one. That is logged.
    pub fn pause(&self, queues: impl IntoIterator<Item = MessageQueue>) {
        self.0.member.fetcher.set_paused(queues, true);
    }

    /// Continues `queues` after [`pause`](Self::pause) or [`pause_all`](Self::pause_all).
    pub fn resume(&self, queues: impl IntoIterator<Item = MessageQueue>) {
        self.0.member.fetcher.set_paused(queues, false);
    }

    /// [Pauses](Self::pause) every queue.
    #[doc(alias = "suspend")]
    pub fn pause_all(&self) {
        self.0.member.fetcher.update(|buffer| buffer.set_all_paused(true));
    }

    /// [Resumes](Self::resume) every queue.
    pub fn resume_all(&self) {
        self.0.member.fetcher.update(|buffer| buffer.set_all_paused(false));
    }

    /// Hands all queues over and leaves the group, in the background. Messages in progress get the [`GroupConsumerBuilder::handover_timeout`].
    ///
    /// [`receive`](Self::receive) still returns messages that others have overtaken, since the offset cannot pass them. Then it fails as closed.
    pub fn close(&self) {
        close(&self.0.member, None);
    }

    /// [Closes](Self::close) the consumer, and waits up to `bound` until it has finished its messages, committed, unlocked and left.
    ///
    /// Messages in progress are stopped a second before the bound, or after three quarters of a short one. Messages that others have overtaken
    /// need [`run`](Self::run) or a receiver meanwhile. If none takes them for a second, they are left to the next owner, and counted.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the shutdown continues in the background.
    #[doc(alias("graceful shutdown", "graceful_shutdown", "drain"))]
    pub async fn shutdown(&self, bound: Duration) -> GroupShutdownReport {
        shut_down(Arc::clone(&self.0.member), bound).await
    }
}

/// Starts the main task, unless it runs.
fn start_task(member: &Arc<Member>) {
    member.client.ensure_running();
    member.client.tasks.ensure_running(&member.fetcher.task, || {
        member.began();
        // The shutdowns of the member and of the client wait for these tokens.
        let tokens = (member.running.token(), member.client.tasks.finishing_token());
        let main = member.fetcher.guard_acks(rebalance::run(Arc::clone(member)));
        async move {
            main.await;
            drop(tokens);
        }
    });
}

/// Closes the member, as [`Member::close`] does.
fn close(member: &Arc<Member>, time: Option<Duration>) {
    if member.fetcher.window.read(|buffer| buffer.queues().next().is_some()) {
        // The runtime of the main task may have ended, and only that task commits and releases the queues.
        start_task(member);
    }
    member.close(time);
}

/// Closes the member at once, and returns a future that waits for its end.
fn shut_down(member: Arc<Member>, bound: Duration) -> impl Future<Output = GroupShutdownReport> {
    member.fetcher.deliveries.lost_acks.disable();
    close(&member, Some(stop_time(bound)));
    async move {
        drop(
            timeout(bound, async {
                tokio::join!(member.running.wait(), member.fetcher.deliveries.handlers.wait())
            })
            .await,
        );
        let report = member.report();
        let GroupShutdownReport { processed, committed, uncommitted, unfinished, repeated, left, .. } =
            report;
        let ConsumerReport { acked, failed, stopped, .. } = processed;
        tracing::info!(group = %member.group, acked, failed, stopped, committed, uncommitted, unfinished, repeated, left, "a consumer has shut down");
        report
    }
}

impl DrainedConsumer for Member {
    fn drain(self: Arc<Self>, bound: Duration) -> Pin<Box<dyn Future<Output = ShutdownReport> + Send>> {
        let fetcher = Arc::clone(&self.fetcher);
        boxed(fetcher.drain_with(bound, move || shut_down(self, bound)))
    }

    /// Further handlers may begin until the last queue is released.
    fn processing(&self) -> &TaskTracker {
        &self.running
    }
}

impl Drop for GroupConsumerState {
    fn drop(&mut self) {
        close(&self.member, None);
    }
}

impl fmt::Debug for GroupConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.member.fmt(f)
    }
}
