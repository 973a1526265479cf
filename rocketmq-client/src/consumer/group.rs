//! The consumer that divides the queues of its topics with the other members of its group.

mod allocation;
mod backlog;
mod builder;
mod claim;
mod delivery;
mod differences;
mod direct;
mod division;
mod handler;
mod holding;
mod keeper;
mod lease;
mod locks;
mod member;
mod membership;
mod offset_file;
mod owned_queue;
mod rebalance;
mod report;
mod request_mode;
mod requests;
mod rotation;
mod routes;
mod running_info;
mod sampling;
mod settings;
mod sink;
mod statistics;
mod topic;

use std::{fmt, num::NonZeroUsize, pin::Pin, sync::Arc, time::Duration};

use futures_core::Stream;
use futures_util::future::try_join_all;
use tokio::{
    task::coop::consume_budget,
    time::{Instant, timeout},
};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

pub use self::{
    allocation::{Allocation, AllocationStrategy},
    builder::GroupConsumerBuilder,
    delivery::GroupDelivery,
    report::GroupShutdownReport,
};
use self::{member::Member, owned_queue::OwnedQueue};
use super::{
    error::ReceiveError,
    handler::{
        report::{ConsumerReport, InProgress},
        run::{DeliverySource, run},
    },
    long_poll::MIN_PAUSE,
    message_stream::MessageStream,
    monitor::START_TIMEOUT,
    status::ConsumerStatus,
};
use crate::{
    core::{DrainedConsumer, ShutdownReport},
    error::{build::BuildError, operation::OperationError},
    message::{queue::MessageQueue, received::ReceivedMessage},
    runtime::tasks::RestartableTask,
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
/// consumer.run(NonZeroUsize::new(20).unwrap(), bill).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[doc(alias("DefaultMQPushConsumer", "PushConsumer"))]
pub struct GroupConsumer(Arc<GroupConsumerState>);

struct GroupConsumerState {
    member: Arc<Member>,
    task: RestartableTask,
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
        Ok(GroupConsumer(Arc::new(GroupConsumerState { member, task: RestartableTask::default() })))
    }
}

impl GroupConsumer {
    /// Joins the group, and waits until each queue in the member's share has its position, or is still locked by its previous owner.
    ///
    /// The call is optional: the first [`receive`](Self::receive) joins as well.
    ///
    /// # Errors
    ///
    /// A [permanent](ReceiveError::is_permanent) error at once. Any other one if it lasts for 10 s, also at only one of the brokers; so does a
    /// missing topic with `wait_for_topic`. The consumer can be used after an error, and the method can be called again.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. The consumer stays a member.
    pub async fn start(&self) -> Result<(), ReceiveError> {
        let member = self.ensure_running();
        let (mut division, began) = (member.is_divided.subscribe(), Instant::now());
        let ready = async {
            loop {
                let is_divided = *division.borrow_and_update();
                try_join_all(member.subscribed().map(|topic| topic.fetcher.monitor.ready())).await?;
                if is_divided {
                    return Ok(());
                } else if began.elapsed() >= 2 * START_TIMEOUT {
                    let broker = self.status().brokers.pop().map(|broker| broker.name).unwrap_or_default();
                    return Err(ReceiveError::at(
                        &broker,
                        OperationError::Silent { elapsed: began.elapsed() },
                    ));
                }
                drop(timeout(MIN_PAUSE, division.changed()).await);
            }
        };
        let ready = member.closing.run_until_cancelled(ready).await;
        ready.filter(|_| !member.closing.is_cancelled()).unwrap_or(Err(ReceiveError::Closed))
    }

    fn ensure_running(&self) -> &Member {
        let GroupConsumerState { member, task } = &*self.0;
        if !member.closing.is_cancelled() {
            member.client.ensure_running();
            member.client.tasks.ensure_running(task, || {
                member.began();
                let (tokens, member) =
                    ((member.running.token(), member.client.tasks.finishing_token()), Arc::clone(member));
                async move {
                    rebalance::run(member).await;
                    drop(tokens);
                }
            });
        }
        member
    }

    /// The id under which brokers and `mqadmin` list this member. Each consumer has a new one.
    #[must_use]
    pub fn member_id(&self) -> &str {
        &self.0.member.id
    }

    /// The queues that the member has taken and not released yet, in order. They include those of the topic `%RETRY%<group>`.
    #[must_use]
    pub fn assignment(&self) -> Vec<MessageQueue> {
        self.0.member.state().owned.keys().cloned().collect()
    }

    /// Returns which name servers and brokers cannot be asked at the moment, and why, over all topics.
    #[must_use]
    pub fn status(&self) -> ConsumerStatus {
        let none = ConsumerStatus { has_route: true, route_error: None, brokers: Vec::new() };
        self.0
            .member
            .topics
            .iter()
            .map(|topic| topic.fetcher.monitor.status())
            .fold(none, ConsumerStatus::merge)
    }

    /// Waits for the next message that may begin. In an ordered consumer, that is once the previous one of its queue or key is settled.
    ///
    /// # Errors
    ///
    /// Only [permanent](ReceiveError::is_permanent) ones: a broker rejects the consumer, or a topic or the group does not exist. The consumer
    /// keeps its queues, and a later call can succeed. Other failures are logged, and [`status`](Self::status) has them.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the future is dropped.
    pub async fn receive(&self) -> Result<GroupDelivery, ReceiveError> {
        // A receiver that always finds a message must not keep the pulls from its thread.
        consume_budget().await;
        let mut delivery = self.next_delivery(OwnedQueue::needs_receiver).await?;
        delivery.trace();
        Ok(delivery)
    }

    fn try_next(&self) -> Option<GroupDelivery> {
        let now = Instant::now();
        while let Some((queue, ticket, packed)) = self.0.member.turns.next(now) {
            match packed.unpack() {
                Ok(message) => {
                    queue.topic.fetcher.observer.consumed();
                    return Some(GroupDelivery::new(message, queue, ticket, now));
                }
                Err(error) => queue.topic.fetcher.report_unreadable(&error),
            }
            queue.finish(ticket);
        }
        None
    }

    /// A closed consumer is waited for while one of its queues `is_awaited`.
    async fn next_delivery(
        &self,
        is_awaited: fn(&OwnedQueue) -> bool,
    ) -> Result<GroupDelivery, ReceiveError> {
        if let Some(delivery) = self.try_next() {
            return Ok(delivery);
        }
        let member = self.ensure_running();
        loop {
            let (arrived, released) = (member.window.arrived(), member.released.notified());
            if let Some(delivery) = self.try_next() {
                return Ok(delivery);
            }
            let is_closed = member.closing.is_cancelled();
            if is_closed && !member.state().owned.values().any(|queue| is_awaited(queue)) {
                return Err(ReceiveError::Closed);
            } else if !is_closed && let Some(failure) = member.window.take_failure() {
                return Err(failure);
            }
            tokio::select! {
                biased;
                () = member.window.wait(arrived) => {}
                () = released, if is_closed => {}
                () = member.closing.cancelled(), if !is_closed => {}
            }
        }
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
    /// [`Consumer::run`](crate::Consumer::run), and leads to a [retry](GroupDelivery::retry), unless a [`HandlerError`](crate::HandlerError)
    /// chooses otherwise. A future is dropped if the member loses its queue, or after the [`GroupConsumerBuilder::handover_timeout`].
    ///
    /// Each future gets a task. But after 64 in a row have ended within 20 µs without waiting, the next ones begin in the task of this call. So a
    /// handler that blocks its thread can delay all others: use `tokio::task::spawn_blocking`.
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
        run(self, &self.0.member.counters, concurrency, process).await
    }

    /// Delivers no messages of `queues` until [`resume`](Self::resume), also if the member takes them later. It stays their owner.
    ///
    /// If a paused queue is handed over, the next owner repeats the messages that had overtaken an unfinished one. That is logged.
    pub fn pause(&self, queues: impl IntoIterator<Item = MessageQueue>) {
        queues.into_iter().for_each(|queue| self.0.member.set_paused(queue, true));
    }

    /// Continues `queues` after [`pause`](Self::pause) or [`pause_all`](Self::pause_all).
    pub fn resume(&self, queues: impl IntoIterator<Item = MessageQueue>) {
        queues.into_iter().for_each(|queue| self.0.member.set_paused(queue, false));
    }

    /// [Pauses](Self::pause) every queue.
    #[doc(alias = "suspend")]
    pub fn pause_all(&self) {
        self.0.member.set_all_paused(true);
    }

    /// [Resumes](Self::resume) every queue.
    pub fn resume_all(&self) {
        self.0.member.set_all_paused(false);
    }

    /// Hands all queues over and leaves the group, in the background. Messages in progress get the [`GroupConsumerBuilder::handover_timeout`].
    ///
    /// [`receive`](Self::receive) still returns messages that others have overtaken, since the offset cannot pass them. Then it fails as closed.
    pub fn close(&self) {
        self.0.member.close(None);
    }

    /// [Closes](Self::close) the consumer, and waits up to `bound` until it has finished its messages, committed, unlocked and left.
    ///
    /// Messages in progress are stopped a second before the bound, or after three quarters of a short one. Keep [`run`](Self::run) running
    /// meanwhile.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the shutdown continues in the background.
    #[doc(alias("graceful shutdown", "graceful_shutdown", "drain"))]
    pub async fn shutdown(&self, bound: Duration) -> GroupShutdownReport {
        shut_down(Arc::clone(&self.0.member), bound).await
    }
}

/// Closes the member before the first poll.
fn shut_down(member: Arc<Member>, bound: Duration) -> impl Future<Output = GroupShutdownReport> {
    member.close(Some(bound - LEAVE_TIME.min(bound / 4)));
    async move {
        drop(timeout(bound, async { tokio::join!(member.running.wait(), member.handlers.wait()) }).await);
        member.report()
    }
}

impl DeliverySource for GroupConsumer {
    type Delivery = GroupDelivery;

    /// A handler in progress may still fail, and its message be repeated before the hand-over.
    async fn next(&self) -> Result<GroupDelivery, ReceiveError> {
        self.next_delivery(|queue| !queue.released.is_cancelled()).await
    }

    fn admit(&self, delivery: &mut GroupDelivery) -> Option<TaskTrackerToken> {
        delivery.is_armed = false;
        Some(self.0.member.handlers.token())
    }

    fn handle<E: fmt::Display + Send + 'static>(
        &self,
        delivery: GroupDelivery,
        process: impl Future<Output = Result<(), E>> + Send + 'static,
        in_progress: InProgress,
    ) -> impl Future<Output = ()> + Send + 'static {
        self.0.member.handlers.track_future(handler::handle(delivery, process, in_progress))
    }
}

impl DrainedConsumer for Member {
    fn drain(self: Arc<Self>, bound: Duration) -> Pin<Box<dyn Future<Output = ShutdownReport> + Send>> {
        let before = self.counters.ended();
        let report = shut_down(self, bound);
        Box::pin(async move { report.await.processed.since(before) })
    }

    /// Further handlers may begin until the last queue is released.
    fn processing(&self) -> &TaskTracker {
        &self.running
    }
}

impl Drop for GroupConsumerState {
    fn drop(&mut self) {
        self.member.close(None);
    }
}

impl fmt::Debug for GroupConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.member.fmt(f)
    }
}

/// The part of the bound of a shutdown that is kept for the commit, the unlock and the end of the membership.
const LEAVE_TIME: Duration = Duration::from_secs(1);
