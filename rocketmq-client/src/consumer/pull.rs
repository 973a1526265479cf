//! Receiving the messages of queues from an offset on.

mod assignment;
mod background;
mod builder;
mod message;
mod shared;
mod sink;
mod start;

use std::{fmt, num::NonZeroUsize, sync::Arc, time::Duration};

use rocketmq_transport::Excerpt;
use tokio::{
    task::coop::consume_budget,
    time::{Instant, timeout},
};
use tokio_util::sync::DropGuard;
use tracing::Instrument;

use self::{assignment::Assignment, background::run, shared::PullShared};
pub use self::{assignment::PullShutdownReport, builder::PullConsumerBuilder, message::PulledMessage};
use super::{
    error::ReceiveError,
    fetch::{fetcher::Fetcher, position::QueuePosition, pulled::Pulled, queue::UnackedMessage},
    status::ConsumerStatus,
    window::Window,
};
use crate::{
    core::subscriptions::Sharing, error::build::BuildError, message::queue::MessageQueue,
    observe::ConsumerOperation, offsets::OffsetResults, runtime::tasks::RestartableTask,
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
    pulling: RestartableTask,
    _close_on_drop: DropGuard,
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
        let Self { client, settings, pull } = self;
        let closing = client.tasks.shutdown_token();
        let subscription = client.subscribe(settings.subscription(Sharing::None))?;
        let window = Arc::new(Window::new(settings.limits));
        let fetcher = Fetcher::new(client, settings, pull.queues.as_deref(), window, closing.clone());
        let shared = PullShared {
            fetcher: Arc::new(Fetcher { invalid_offset: pull.invalid_offset, ..fetcher }),
            subscription,
            pull,
            assignment: Assignment::default(),
            started: tokio::sync::Notify::new(),
            commits: tokio::sync::Mutex::default(),
        };
        Ok(PullConsumer(Arc::new(PullConsumerState {
            shared: Arc::new(shared),
            pulling: RestartableTask::default(),
            _close_on_drop: closing.drop_guard(),
        })))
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
    /// A [permanent](ReceiveError::is_permanent) error at once. Any other one if it lasts for 10 s, also at only one of the brokers; so does a
    /// missing topic with `wait_for_topic`. The consumer can be used after an error, and the method can be called again.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn start(&self) -> Result<(), ReceiveError> {
        let shared = self.ensure_running()?;
        let ready = shared.fetcher.closing.run_until_cancelled(shared.fetcher.monitor.ready()).await;
        ready.filter(|_| !shared.fetcher.closing.is_cancelled()).unwrap_or(Err(ReceiveError::Closed))
    }

    /// Returns which name servers and brokers cannot be asked for messages at the moment, and why.
    #[must_use]
    pub fn status(&self) -> ConsumerStatus {
        self.0.shared.fetcher.monitor.status()
    }

    /// Waits for the next message.
    ///
    /// # Errors
    ///
    /// The topic or a queue does not exist, a broker refuses to deliver messages, or a queue does not have the offset and the consumer has
    /// [`InvalidOffset::Fail`](crate::InvalidOffset::Fail). The consumer continues with the other queues: a later call can succeed. Failures that are not
    /// [permanent](ReceiveError::is_permanent) are no errors of this call. They are logged, and [`status`](Self::status) has them.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the future is dropped.
    pub async fn receive(&self) -> Result<PulledMessage, ReceiveError> {
        let receiving = self.0.shared.fetcher.observer.begin(ConsumerOperation::Receive, None);
        let mut received = self.next().instrument(receiving.span.clone()).await;
        if let Ok(message) = &mut received {
            let Fetcher { observer, client, settings, .. } = &*self.0.shared.fetcher;
            observer.consumed();
            receiving.add_message(message);
            message.trace(client.trace.as_ref(), &settings.group);
        }
        receiving.end(&received);
        received
    }

    /// Waits for the next message, and returns it with those that are buffered, up to `max` in all. It does not wait for a batch to fill.
    ///
    /// A batch ends once its bodies have [`PullConsumerBuilder::max_buffered_bytes`] after their decompression, so it exceeds that by less than one
    /// body. For large batches, raise [`PullConsumerBuilder::max_buffered`].
    ///
    /// The messages can be of several queues, and those of each queue are in order. Each one is acked by itself.
    ///
    /// # Errors
    ///
    /// As for [`receive`](Self::receive). An error after the first message is left for the next call.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the future is dropped.
    pub async fn receive_batch(&self, max: NonZeroUsize) -> Result<Vec<PulledMessage>, ReceiveError> {
        let first = self.receive().await?;
        let (shared, now) = (&self.0.shared, Instant::now());
        let hand_out = |pulled: Pulled| {
            let mut message = pulled.hand_out(now, |error| shared.fetcher.report_unreadable(error))?.ok()?;
            shared.fetcher.observer.consumed();
            message.trace(shared.fetcher.client.trace.as_ref(), &shared.fetcher.settings.group);
            Some(message)
        };
        Ok(shared.fetcher.window.batch(first, max, |next| !next.is_failure(), hand_out))
    }

    fn ensure_running(&self) -> Result<&Arc<PullShared>, ReceiveError> {
        let PullConsumerState { shared, pulling, .. } = &*self.0;
        if shared.fetcher.closing.is_cancelled() {
            return Err(ReceiveError::Closed);
        }
        shared.fetcher.client.ensure_running();
        shared.fetcher.client.tasks.ensure_running(pulling, || run(Arc::clone(shared)));
        Ok(shared)
    }

    async fn next(&self) -> Result<PulledMessage, ReceiveError> {
        // A receiver that always finds a message must not keep the pulls from its thread.
        consume_budget().await;
        let shared = self.ensure_running()?;
        let report = |error: &_| shared.fetcher.report_unreadable(error);
        if let Some(next) = shared.fetcher.window.try_next(report) {
            return next;
        }
        tokio::select! {
            biased;
            next = shared.fetcher.window.next(report) => next,
            () = shared.fetcher.closing.cancelled() => Err(ReceiveError::Closed),
        }
    }

    /// Returns the message that has waited longest for its ack. While it does, the committed offset of its queue stands still.
    #[must_use]
    pub fn oldest_unacked(&self) -> Option<UnackedMessage> {
        self.0
            .shared
            .assignment
            .unacked()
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
        self.0.shared.commit().await
    }

    /// Continues each of `queues` at `position`.
    ///
    /// Messages from before the seek are no longer returned, and acks of them have no effect. The next commit has the new offset. Before the first
    /// [`receive`](Self::receive), this sets where the queues begin. Queues of other consumers are not affected.
    pub fn seek(&self, queues: impl IntoIterator<Item = MessageQueue>, position: QueuePosition) {
        for queue in queues {
            self.0.shared.assignment.queue(queue).seek(position);
        }
    }

    /// Stops receiving messages of `queues` until [`resume`](Self::resume). Those in the buffer are requested again then. Messages that were received
    /// can still be acked.
    pub fn pause(&self, queues: impl IntoIterator<Item = MessageQueue>) {
        for queue in queues {
            self.0.shared.assignment.queue(queue).pause();
        }
    }

    /// Continues to receive messages of `queues` after [`pause`](Self::pause).
    pub fn resume(&self, queues: impl IntoIterator<Item = MessageQueue>) {
        for queue in queues {
            self.0.shared.assignment.queue(queue).resume();
        }
    }

    /// Ends all requests for messages, and commits the offsets in the background. Calls of [`receive`](Self::receive) then fail as closed. Messages
    /// that are acked later are only committed by [`commit`](Self::commit).
    pub fn close(&self) {
        self.0.shared.fetcher.closing.cancel();
    }

    /// Closes the consumer, and waits up to `bound` until its offsets are committed.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the consumer is closed, and commits its offsets in the background.
    #[doc(alias("graceful shutdown", "graceful_shutdown", "drain"))]
    pub async fn shutdown(&self, bound: Duration) -> PullShutdownReport {
        self.close();
        let _ = timeout(bound, self.0.shared.commit_all()).await;
        self.0.shared.assignment.report(&self.0.shared.fetcher)
    }
}

impl fmt::Debug for PullConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.0.shared.fetcher.settings;
        f.debug_struct("PullConsumer")
            .field("group", &Excerpt::name(&settings.group))
            .field("topic", &Excerpt::name(&settings.topic))
            .finish_non_exhaustive()
    }
}
