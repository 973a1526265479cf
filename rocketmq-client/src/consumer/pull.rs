//! Receiving the messages of queues from an offset on.

mod background;
mod builder;
mod message;

use std::{fmt, num::NonZeroUsize, pin::Pin, sync::Arc, time::Duration};

use futures_core::Stream;
use rocketmq_transport::Excerpt;
use tokio::time::{Instant, timeout};
use tokio_util::task::TaskTracker;

use self::{background::PullShared, message::first_unacked};
pub use self::{
    builder::PullConsumerBuilder,
    message::{PulledMessage, UnackedMessage},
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
        buffer::{CommitCounts, Move, Phase},
        commit,
        delivery::Fetched,
        fetcher::{Fetcher, QueueSource, stop_time},
        receive::FetchSource,
    },
    offsets::position::{QueuePosition, log_leftovers},
    status::snapshot::{ConsumerState, ConsumerStatus},
};
use crate::{
    core::{DrainedConsumer, ShutdownReport, registration::subscriptions::Sharing},
    error::build::BuildError,
    message::{queue::MessageQueue, received::ReceivedMessage},
    offsets::OffsetResults,
    runtime::futures::boxed,
};

/// Receives the messages of queues in the order of their offsets, from brokers of version 4.9 or later. A handle is cheap to clone.
///
/// The consumer begins each queue at the offset that its group has committed. It keeps the offsets itself, and commits them every
/// [`PullConsumerBuilder::commit_interval`]. The committed offset is that of the first message that is not acked. So each message is received again
/// after a restart unless it was acked and the offset was committed.
///
/// Messages are requested before the application receives them, up to [`PullConsumerBuilder::max_buffered`]. A message that cannot be read is skipped,
/// see [`PullConsumerBuilder::on_unreadable`].
///
/// Dropping the last handle ends the requests, and commits the offsets in the background. At the end of a process, [`shutdown`](Self::shutdown) waits
/// for that.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
/// use rocketmq_client::{Client, QueuePosition};
///
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::builder().namesrv("127.0.0.1:9876").build()?;
/// let consumer = client.pull_consumer("audit", "orders").start(QueuePosition::Earliest).build()?;
/// for _ in 0..100 {
///     let message = consumer.receive().await?;
///     println!("{} at {}: {} bytes", message.queue(), message.queue_offset(), message.body().len());
///     message.ack();
/// }
/// let report = consumer.shutdown(Duration::from_secs(3)).await;
/// println!("{} offsets are committed", report.committed);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct PullConsumer(Arc<PullConsumerState>);

struct PullConsumerState {
    shared: Arc<PullShared>,
}

/// The result of [`PullConsumer::shutdown`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PullShutdownReport {
    /// The messages of all calls of [`run`](PullConsumer::run) since the consumer was built. One is `acked` if it was finished before the last
    /// commit, and `unconfirmed` if later. Those that were `stopped` are received again.
    pub processed: ConsumerReport,
    /// Messages that this consumer has moved to the dead letters.
    pub dead_letters: u64,
    /// Queues whose offset is committed. Brokers save offsets every 5 s, so one that is killed right afterwards can still lose them.
    pub committed: usize,
    /// Queues whose offset may not be committed, because their broker has not confirmed it in time. Messages that were acked may be received
    /// again.
    pub uncommitted: usize,
    /// Queues whose position was not found, for example because their broker has not responded. No offset was committed for them.
    pub unpositioned: usize,
    /// Messages that were received and not acked. They are received again.
    pub unacked: u64,
    /// Messages that were acked, and are received again because they come after one that was not.
    pub repeated: u64,
    /// Messages that were skipped because they cannot be read, see [`PullConsumerBuilder::on_unreadable`].
    pub unreadable: u64,
    /// Messages that the broker deleted before they were pulled, and those after them that [`InvalidOffset::Latest`](crate::InvalidOffset::Latest)
    /// has skipped.
    pub skipped: u64,
    /// How often a queue had lost its last messages, as after a failover. If that happened before the start of the consumer, it has missed the
    /// messages that took their offsets until then.
    pub truncated: u64,
}

impl PullConsumerBuilder {
    /// Checks the settings and creates the consumer. No message is requested before [`PullConsumer::start`] or the first
    /// [`PullConsumer::receive`].
    ///
    /// # Errors
    ///
    /// The first invalid setting.
    pub fn build(self) -> Result<PullConsumer, BuildError> {
        self.check()?;
        let Self { client, settings, fetch, queues } = self;
        let subscription = client.subscribe(settings.subscription(Sharing::None))?;
        let fetcher =
            Fetcher::new(client, vec![settings], fetch, QueueSource { queues: queues.clone(), file: None });
        subscription.report_load(fetcher.monitor().load());
        fetcher.client.consumers.add(&fetcher);
        let shared = Arc::new(PullShared { fetcher, subscription, queues });
        Ok(PullConsumer(Arc::new(PullConsumerState { shared })))
    }
}

impl PullConsumer {
    /// Begins to request messages, and waits until each queue that is not paused has its position. So every message that is sent afterwards is
    /// received.
    ///
    /// The call is optional: the first [`receive`](Self::receive) begins the requests as well.
    ///
    /// # Errors
    ///
    /// A [permanent](ReceiveError::is_permanent) error at once. Any other one after 10 s, also at only one of the brokers; so does a
    /// missing topic with `wait_for_topic`. Servers that respond slowly are waited for.
    /// The consumer can be used after an error, and the method can be called again.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn start(&self) -> Result<(), ReceiveError> {
        self.ensure_running();
        let fetcher = self.fetcher();
        tokio::select! {
            biased;
            () = fetcher.closing.cancelled() => Err(ReceiveError::Closed),
            ready = fetcher.monitor().ready() => ready.inspect(|()| fetcher.monitor().started()),
            never = fetcher.task.keep_running(|| self.ensure_running()) => match never {},
        }
    }

    /// Returns the state of the consumer, and which name servers and brokers cannot be asked for messages at the moment.
    #[must_use]
    pub fn status(&self) -> ConsumerStatus {
        let is_closed = self.fetcher().closing.is_cancelled();
        self.fetcher().monitor().status(if is_closed {
            ConsumerState::Closed
        } else {
            ConsumerState::Running
        })
    }

    /// Waits for the next message.
    ///
    /// # Errors
    ///
    /// The topic or a queue does not exist, all brokers refuse to deliver messages, or a queue does not have the offset and the consumer has
    /// [`InvalidOffset::Fail`](crate::InvalidOffset::Fail). The consumer continues with the other queues: a later call can succeed. Failures that are not
    /// [permanent](ReceiveError::is_permanent) are no errors of this call. They are logged, and [`status`](Self::status) has them.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the future is dropped.
    pub async fn receive(&self) -> Result<PulledMessage, ReceiveError> {
        receive(&self.source()).await.map(PulledMessage)
    }

    /// Waits for the next message, and returns it with those that are buffered, up to `max` in all. It does not wait for a batch to fill.
    ///
    /// A batch ends once its bodies have [`PullConsumerBuilder::max_buffered_bytes`] after their decompression, so it exceeds that by less than one
    /// body. For large batches, use [`receive_batch_within`](Self::receive_batch_within).
    ///
    /// The messages of each queue are in order. They can be of several queues, unless the consumer is [ordered](PullConsumerBuilder::ordered).
    /// Each one is acked by itself.
    ///
    /// # Errors
    ///
    /// As for [`receive`](Self::receive). An error after the first message is left for the next call.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the future is dropped.
    pub async fn receive_batch(&self, max: NonZeroUsize) -> Result<Vec<PulledMessage>, ReceiveError> {
        self.receive_batch_within(max, Duration::ZERO).await
    }

    /// Waits for the next message, and then up to `wait` until there are `max`. It is [`receive_batch`](Self::receive_batch) otherwise.
    ///
    /// A batch may be larger than `max_buffered`. Messages of a queue that is moved or paused meanwhile leave it again. In an ordered
    /// consumer, it does not wait for new messages while another queue has a backlog.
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
    ) -> Result<Vec<PulledMessage>, ReceiveError> {
        let batch = receive_batch(&self.source(), BatchLimit { max, wait }).await?;
        Ok(batch.into_iter().map(PulledMessage).collect())
    }

    /// The messages as a stream, which ends when the consumer is closed. After an error it continues.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the stream, or the future of its next item, is dropped.
    pub fn messages(&self) -> impl Stream<Item = Result<PulledMessage, ReceiveError>> + Send + Unpin + use<> {
        let consumer = self.clone();
        MessageStream::new(move || {
            let consumer = consumer.clone();
            async move { consumer.receive().await }
        })
    }

    /// Processes messages with `process`, up to `concurrency` at the same time, until the consumer is closed.
    ///
    /// A message is acked when its future returns `Ok`. An error, a panic or the [`PullConsumerBuilder::process_timeout`] is logged as by
    /// [`PopConsumer::run`](crate::PopConsumer::run). The message is then repeated after the [`PullConsumerBuilder::retry_delays`], unless a
    /// [`HandlerError`](crate::HandlerError) chooses otherwise. It holds the offset of its queue meanwhile, and later messages overtake it unless
    /// the consumer is [ordered](PullConsumerBuilder::ordered).
    ///
    /// Futures run as in [`GroupConsumer::run`](crate::GroupConsumer::run), so they should not block their thread.
    ///
    /// # Errors
    ///
    /// As for [`receive`](Self::receive), once the messages in progress are finished. A closed consumer is no error.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the messages in progress are stopped, and delivered again.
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

    fn fetcher(&self) -> &Arc<Fetcher> {
        &self.0.shared.fetcher
    }

    pub(super) fn source(&self) -> impl DeliverySource<Delivery = Fetched> {
        FetchSource { fetcher: self.fetcher(), ensure_running: || self.ensure_running() }
    }

    fn ensure_running(&self) {
        let fetcher = self.fetcher();
        if !fetcher.task.is_running() && !fetcher.closing.is_cancelled() {
            fetcher.begin();
            fetcher.client.ensure_running();
            fetcher.client.tasks.ensure_running(&fetcher.task, || {
                fetcher.guard_acks(background::run(Arc::clone(&self.0.shared)))
            });
        }
    }

    /// Returns the message that has waited longest for its ack. While it does, the committed offset of its queue stands still.
    #[must_use]
    pub fn oldest_unacked(&self) -> Option<UnackedMessage> {
        first_unacked(self.fetcher())
            .into_iter()
            .map(|(message, _)| message)
            .max_by_key(|message| message.age)
    }

    /// Commits the offsets that have changed, or whose broker could not be reached since their last commit, and returns the results for their
    /// queues.
    ///
    /// The consumer does the same at intervals. [`OffsetResults::into_complete`] fails if one of the queues has failed; its offset is then part of
    /// the next commit.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the offsets may be committed. The next commit repeats them.
    pub async fn commit(&self) -> OffsetResults<()> {
        commit::commit_changed(self.fetcher()).await
    }

    /// Continues each of `queues` at `position`.
    ///
    /// Messages from before the seek are no longer returned, and acks of them have no effect. The next commit has the new offset. Before the first
    /// [`receive`](Self::receive), this sets where the queues begin. Queues of other consumers are not affected.
    pub fn seek(&self, queues: impl IntoIterator<Item = MessageQueue>, position: QueuePosition) {
        for queue in queues {
            self.fetcher().update(|buffer| buffer.move_queue(queue, Move::Seek(position), Instant::now()));
        }
    }

    /// Stops receiving messages of `queues` until [`resume`](Self::resume). Those in the buffer stay there. Messages that were received can
    /// still be acked.
    pub fn pause(&self, queues: impl IntoIterator<Item = MessageQueue>) {
        self.fetcher().set_paused(queues, true);
    }

    /// Continues to receive messages of `queues` after [`pause`](Self::pause).
    pub fn resume(&self, queues: impl IntoIterator<Item = MessageQueue>) {
        self.fetcher().set_paused(queues, false);
    }

    /// [Pauses](Self::pause) every queue, also those that are added later.
    pub fn pause_all(&self) {
        self.fetcher().update(|buffer| buffer.set_all_paused(true));
    }

    /// [Resumes](Self::resume) every queue.
    pub fn resume_all(&self) {
        self.fetcher().update(|buffer| buffer.set_all_paused(false));
    }

    /// Ends all requests for messages, and commits the offsets in the background. Calls of [`receive`](Self::receive) then fail as closed. Handlers
    /// in progress are finished and committed. Messages from `receive` that are acked later are only committed by [`commit`](Self::commit) and
    /// by a shutdown.
    pub fn close(&self) {
        self.fetcher().close();
    }

    /// Closes the consumer, and waits up to `bound` until its handlers have ended and its offsets are committed.
    ///
    /// Handlers are stopped a second before the bound, or after three quarters of a short one. It does not wait for messages from
    /// [`receive`](Self::receive) that the application holds; [`Client::shutdown`](crate::Client::shutdown) does.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the consumer is closed, and commits its offsets in the background.
    #[doc(alias("graceful shutdown", "graceful_shutdown", "drain"))]
    pub async fn shutdown(&self, bound: Duration) -> PullShutdownReport {
        shut_down(Arc::clone(self.fetcher()), bound).await
    }
}

/// Closes the consumer at once, and returns a future that waits for its end.
fn shut_down(fetcher: Arc<Fetcher>, bound: Duration) -> impl Future<Output = PullShutdownReport> {
    fetcher.deliveries.lost_acks.disable();
    fetcher.close();
    async move {
        let end = async {
            if timeout(stop_time(bound), fetcher.deliveries.handlers.wait()).await.is_err() {
                fetcher.update(|buffer| buffer.close(Phase::Released));
            }
            tokio::join!(commit::commit_last(&fetcher), fetcher.deliveries.handlers.wait())
        };
        drop(timeout(bound, end).await);
        warn_of_repeats(&fetcher);
        let (commits, unacked) = fetcher.window.read(|buffer| {
            (buffer.commit_counts(), buffer.queues().map(|state| state.tracker.unacked()).sum())
        });
        let counted = fetcher.deliveries.counters.report();
        let (skipped, truncated) = fetcher.skipped_and_truncated();
        let repeated = fetcher.window.read(|buffer| buffer.leftovers().repeated);
        let ConsumerReport { acked, failed, stopped, .. } = counted.processed;
        let CommitCounts { committed, uncommitted, unpositioned } = commits;
        tracing::info!(group = %fetcher.group, acked, failed, stopped, committed, uncommitted, unacked, repeated, "a consumer has shut down");
        PullShutdownReport {
            processed: counted.processed,
            dead_letters: counted.dead_letters,
            committed,
            uncommitted,
            unpositioned,
            unacked,
            repeated,
            unreadable: counted.unreadable,
            skipped,
            truncated,
        }
    }
}

/// A closed consumer does not repeat a failed message, which may fail for ever. So those that have overtaken it come again.
fn warn_of_repeats(fetcher: &Arc<Fetcher>) {
    for queue in fetcher.queues(|queue| queue.leftovers().repeated > 0) {
        if let Some((offset, left)) = queue.read(|state| (state.offset(), state.leftovers())) {
            log_leftovers(&fetcher.group, &queue.name, offset, left.unfinished, left.repeated);
        }
    }
}

/// A pull consumer is drained as long as it has a handle, a task, or a message in the application.
impl DrainedConsumer for Fetcher {
    fn drain(self: Arc<Self>, bound: Duration) -> Pin<Box<dyn Future<Output = ShutdownReport> + Send>> {
        boxed(Arc::clone(&self).drain_with(bound, move || shut_down(self, bound)))
    }

    fn processing(&self) -> &TaskTracker {
        &self.deliveries.handlers
    }
}

impl Drop for PullConsumerState {
    fn drop(&mut self) {
        self.shared.fetcher.close();
    }
}

impl fmt::Debug for PullConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.fetcher().topics[0].settings;
        f.debug_struct("PullConsumer")
            .field("group", &Excerpt::name(&settings.group))
            .field("topic", &Excerpt::name(&settings.topic))
            .finish_non_exhaustive()
    }
}
