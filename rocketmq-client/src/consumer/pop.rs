//! The consumer whose brokers lend each message to one member of its group (POP).
//!
//! A broker hides a message from other consumers for an *invisible time*, and delivers it again unless it is acked by then. So this consumer
//! has no queues of its own, and tracks no offsets.
//!
//! # Parts
//!
//! | part | files | owner |
//! |---|---|---|
//! | `PopShared`: starts the tasks, and hands messages out | `receive.rs` | the handles; the drop of the last one closes the consumer |
//! | one task that follows the route, and returns surplus messages | `main_task.rs` | `PopShared` |
//! | one task for each *source*, which is a broker or an ordered queue | `source.rs`, `source_task.rs`, `ordered.rs`, `renewal.rs` | the task that follows the route |
//! | `Poller`: makes one request | `poller.rs`, with `start.rs`, `batch_size.rs` and `proxy.rs` | a clone in each task |
//! | what limits the consumer | `load.rs`, `progress.rs` | the task that follows the route |
//! | the buffer | `buffer.rs` | the pollers, under the lock of their window |
//! | the receipt handles and invisible times of a response | `lease.rs`, `batch_message.rs` | the messages of that response |
//! | `Handlers`: keeps the messages of `run` invisible, and settles them | `handler.rs` | `PopShared`, and the tasks that run handlers |
//! | `Settler`: tells brokers the outcomes | `settle.rs`, with `ack_queues.rs`, `background_acks.rs` and `dead_letters.rs` | the pollers and each delivery, so an ack works after the close |
//!
//! # The life of a message
//!
//! 1. The task of a source waits for room in the buffer, and makes a request. The invisible time begins with the response.
//! 2. The message waits in the buffer with its lease. After a close or a long pause, it goes back to its broker from there.
//! 3. A receiver takes it as a [`Delivery`] (`delivery.rs`). For a handler of `run`, the invisible time is extended until the handler ends.
//! 4. The settler sends the outcome. A success is an ack. A failure sets the invisible time to the retry delay. In the last attempt, the
//!    message is copied to the dead letters and then acked.
//! 5. If no outcome reaches the broker, the broker delivers the message again when its invisible time ends.

mod ack_queues;
mod background_acks;
mod batch_message;
mod batch_size;
mod buffer;
mod builder;
mod dead_letters;
mod delivery;
mod handler;
mod lease;
mod load;
mod main_task;
mod ordered;
mod poller;
mod progress;
mod proxy;
mod receive;
mod renewal;
mod settle;
mod source;
mod source_task;
mod start;

use std::{
    fmt,
    num::{NonZeroU32, NonZeroUsize},
    pin::Pin,
    sync::{
        Arc, Once,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_core::Stream;
use rocketmq_transport::Excerpt;
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    background_acks::BackgroundAcks,
    batch_size::BatchSize,
    buffer::LeaseBuffer,
    dead_letters::AttemptLimit,
    handler::Handlers,
    poller::{PollSettings, Poller},
    progress::AllProgress,
    receive::PopShared,
    settle::{Settler, SettlerState},
    start::BrokerStarts,
};
pub use self::{builder::PopConsumerBuilder, delivery::Delivery};
use super::{
    delivery::{
        handler::{
            context::HandlerContext,
            report::{ConsumerReport, ConsumerShutdownReport},
        },
        message_stream::MessageStream,
        receive::{BatchLimit, DeliverySource, receive, receive_batch},
        retry::RetrySender,
        run::{run, run_batches},
        state::DeliveryState,
    },
    error::ReceiveError,
    flow::window::Window,
    offsets::{
        position::QueuePosition,
        start::{GroupStart, StartRule},
        store::OffsetStore,
    },
    status::{
        monitor::Monitor,
        snapshot::{ConsumerState, ConsumerStatus},
    },
};
use crate::{
    cluster::optional::optional_call,
    core::{DrainedConsumer, ShutdownReport},
    error::build::BuildError,
    message::received::ReceivedMessage,
    observe::ConsumerObserver,
    protocol::{
        consume::pop::StartPosition,
        offsets::committed_offset::Uncommitted,
        operation::{exchange, probe_request},
    },
    runtime::{futures::boxed, tasks::RestartableTask},
};

/// Receives the messages of a topic for a consumer group. A handle is cheap to clone.
///
/// The consumers of a group share the messages of the topic: each message is delivered to one of them, and again after its invisible time
/// unless it was acked. If it fails in attempt 16 ([`PopConsumerBuilder::max_attempts`]) it is moved to the topic `%DLQ%<group>`. Needs brokers of
/// version 5.0 or later, and does not work behind the proxy. If in doubt, take a [`GroupConsumer`](crate::GroupConsumer).
///
/// Messages are requested before the application receives them, up to [`PopConsumerBuilder::max_buffered`]. Acks and all other requests of the
/// client complete whatever the application does with the messages that it has.
///
/// Dropping the last handle ends the requests and returns buffered messages to the brokers.
///
/// # Examples
///
/// ```no_run
/// use rocketmq_client::Client;
///
/// # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::builder().namesrv("127.0.0.1:9876").build()?;
/// let consumer = client.pop_consumer("billing", "orders").build()?;
/// loop {
///     let delivery = consumer.receive().await?;
///     println!("{}: {} bytes", delivery.message_id(), delivery.body().len());
///     delivery.ack().await?;
/// }
/// # }
/// ```
#[derive(Clone)]
pub struct PopConsumer(Arc<PopShared>);

impl PopConsumerBuilder {
    /// Checks the settings and creates the consumer. No message is requested before the first [`PopConsumer::receive`].
    ///
    /// # Errors
    ///
    /// The first invalid setting. [`BuildError::ConsumerGroupInUse`] if the client has a consumer of the group with another filter or order for
    /// the topic.
    pub fn build(self) -> Result<PopConsumer, BuildError> {
        self.check()?;
        let client = &self.client;
        let common = &self.common;
        let subscription = client.subscribe(common.subscription(self.order.sharing()))?;
        let context = HandlerContext::new(client, common);
        let settler = Arc::new(self.settler(&context));
        let poller = Poller {
            closing: settler.closing.clone(),
            settler,
            monitor: Monitor::consumer().topic(common.monitor_settings(client, None)),
            tasks: client.tasks.clone(),
            running: TaskTracker::new(),
            window: Arc::new(Window::new(LeaseBuffer::default(), common.limits, common.prefetch)),
            settings: Arc::new(PollSettings {
                common: common.clone(),
                ordered_messages: AtomicUsize::new(1),
                invisible_time: self.invisible_time,
                batch_size: BatchSize::new(client.config.max_frame_bytes),
                prefetched: Notify::new(),
                paused: Notify::new(),
                progress: AllProgress::default(),
            }),
        };
        subscription.report_load(poller.monitor.load());
        let shared = Arc::new(PopShared {
            starts: Arc::new(self.starts(&poller)),
            handlers: Arc::new(Handlers::new(poller.clone(), context, self.on_expired, self.order)),
            client: self.client,
            subscription,
            poller,
            polling: RestartableTask::default(),
            order: self.order,
            stop: CancellationToken::new(),
        });
        shared.set_max_rate(common.max_rate.and_then(NonZeroU32::new));
        shared.client.consumers.add(&shared);
        // The held messages are registered separately, since deliveries can outlive the handles.
        shared.client.consumers.add(&shared.deliveries().held);
        Ok(PopConsumer(shared))
    }

    fn starts(&self, poller: &Poller) -> BrokerStarts {
        let position = match self.start {
            StartPosition::Earliest => QueuePosition::Earliest,
            StartPosition::Latest => QueuePosition::Latest,
        };
        // A broker would begin a young queue at 0, too.
        let rule = StartRule { position, young_queues: Uncommitted::Zero, queues: None, is_stored: true };
        let store = OffsetStore::new(Arc::clone(&self.client), Arc::clone(&self.common.group), None, None);
        let group = GroupStart::new(Arc::new(store), poller.monitor.clone(), rule);
        BrokerStarts::new(group, Arc::clone(&poller.settler), self.common.filter.clone(), self.order)
    }

    fn settler(&self, context: &HandlerContext) -> Settler {
        let client = &self.client;
        let group = &self.common.group;
        let topic = &self.common.topic;
        let namespace = client.routes.namespace();
        let names = (namespace.qualify(group).into(), namespace.qualify(topic).into());
        Settler {
            observer: ConsumerObserver::new(topic, group, client.propagation.span_level()),
            acks: Arc::new(ack_queues::AckQueues::new(
                client.transport.clone(),
                client.tasks.clone(),
                names,
                self.ack_limit,
            )),
            log: Arc::clone(&context.log),
            retries: RetrySender::new(Arc::clone(client), Arc::clone(group)).limit(self.ack_limit),
            tasks: client.tasks.clone(),
            transport: client.transport.clone(),
            routes: client.routes.clone(),
            windows: client.for_consumers.change_windows.clone(),
            group: Arc::clone(group),
            topic: Arc::clone(topic),
            limit: self.ack_limit,
            closing: client.tasks.shutdown_token(),
            deliveries: DeliveryState::default(),
            state: SettlerState {
                attempts: AttemptLimit::new(self.retry.clone()),
                background_acks: BackgroundAcks::default(),
                finished: AtomicUsize::new(0),
                has_abandoned_polls: AtomicBool::new(false),
                batch_warning: Once::new(),
                right_warning: Once::new(),
            },
        }
    }
}

impl PopConsumer {
    /// Waits until each broker of the topic has accepted the consumer and has a position for its group. So the group receives every message that
    /// is sent afterwards. No message is requested yet, so no invisible time begins.
    ///
    /// The call is optional. Without it, a new group gets its positions some time after the first [`receive`](Self::receive) has begun.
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
        let PopShared { client, poller, starts, .. } = &*self.0;
        client.ensure_running();
        let started = starts.start(&poller.monitor);
        poller.closing.run_until_cancelled(started).await.unwrap_or(Err(ReceiveError::Closed))
    }

    /// Returns the state of the consumer, and which name servers and brokers cannot be asked for messages at the moment.
    #[must_use]
    pub fn status(&self) -> ConsumerStatus {
        let Poller { monitor, closing, .. } = &self.0.poller;
        monitor.status(if closing.is_cancelled() { ConsumerState::Closed } else { ConsumerState::Running })
    }

    /// Waits for the next message.
    ///
    /// # Errors
    ///
    /// Only [permanent](ReceiveError::is_permanent) ones: all brokers reject the consumer, or the topic does not exist. During other failures the
    /// consumer continues at the remaining brokers. They are logged, and [`status`](Self::status) has them.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the future is dropped.
    pub async fn receive(&self) -> Result<Delivery, ReceiveError> {
        receive(self.source()).await
    }

    /// Waits for the next message, and returns it with those that are buffered, up to `max` in all. It does not wait for a batch to fill.
    ///
    /// A batch ends once its bodies have [`PopConsumerBuilder::max_buffered_bytes`] after their decompression, so it exceeds that by less than one
    /// body. For large batches, use [`receive_batch_within`](Self::receive_batch_within).
    ///
    /// Each delivery is settled by itself. Acks that are awaited together share requests.
    ///
    /// In an [ordered](PopConsumerBuilder::ordered) consumer, a batch has the consecutive messages of one queue that one response has brought: at
    /// most 32. It has no more than the queue's share of [`PopConsumerBuilder::max_buffered`] if that is set.
    ///
    /// # Errors
    ///
    /// As for [`receive`](Self::receive). An error after the first message is left for the next call.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the future is dropped.
    pub async fn receive_batch(&self, max: NonZeroUsize) -> Result<Vec<Delivery>, ReceiveError> {
        self.receive_batch_within(max, Duration::ZERO).await
    }

    /// Waits for the next message, and then up to `wait` until there are `max`. It is [`receive_batch`](Self::receive_batch) otherwise.
    ///
    /// A batch may be larger than `max_buffered`. It waits for at most half of the invisible time, and not at all in an ordered consumer.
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
    ) -> Result<Vec<Delivery>, ReceiveError> {
        receive_batch(self.source(), BatchLimit { max, wait }).await
    }

    /// The messages as a stream, which ends when the consumer is closed. After an error it continues.
    ///
    /// Several streams and calls of [`receive`](Self::receive) share the messages.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the stream, or the future of its next item, is dropped. A stream that is not polled keeps no
    /// message from other receivers.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use futures_util::StreamExt;
    /// use rocketmq_client::PopConsumer;
    ///
    /// # async fn doc(consumer: PopConsumer) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut messages = consumer.messages();
    /// while let Some(received) = messages.next().await {
    ///     let delivery = received?;
    ///     println!("{}: {} bytes", delivery.message_id(), delivery.body().len());
    ///     delivery.ack().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn messages(&self) -> impl Stream<Item = Result<Delivery, ReceiveError>> + Send + Unpin + use<> {
        let consumer = self.clone();
        MessageStream::new(move || {
            let consumer = consumer.clone();
            async move { consumer.receive().await }
        })
    }

    /// Processes messages with `process`, up to `concurrency` at the same time, until the consumer is closed.
    ///
    /// A message is acked when its future returns `Ok`. After an error, a panic or the [`PopConsumerBuilder::process_timeout`] it is delivered
    /// again after the [`PopConsumerBuilder::retry_delays`], unless a [`HandlerError`](crate::HandlerError) chooses another delay or a dead letter.
    ///
    /// The invisible time is extended while a message is processed. [`PopConsumerBuilder::on_expired`] says if that has failed.
    ///
    /// An ack does not count toward `concurrency`: it is sent [in the background](Delivery::ack_in_background), and `run` waits for all
    /// before it returns. A message of a batch that is stored as one record counts until its ack is confirmed.
    ///
    /// Each failure is logged as a warning, and many share a line. The line has the causes of a [`HandlerError`](crate::HandlerError), a `Box<dyn Error + Send + Sync>` or an
    /// `io::Error`. Other types are formatted with `{:#}`, which has the causes for `anyhow` and `eyre`. So box an error of your own to
    /// see its sources.
    ///
    /// After [`close`](Self::close), the messages in progress are finished. [`shutdown`](Self::shutdown) stops those that take too long.
    ///
    /// # Errors
    ///
    /// As for [`receive`](Self::receive), once the messages in progress are finished. A closed consumer is no error.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the messages in progress are stopped, and delivered again after their invisible time.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use std::{io, num::NonZeroUsize};
    /// use rocketmq_client::{PopConsumer, ReceivedMessage};
    ///
    /// async fn print(message: ReceivedMessage) -> io::Result<()> {
    ///     println!("{}: {} bytes", message.message_id(), message.body().len());
    ///     Ok(())
    /// }
    ///
    /// # async fn doc(consumer: PopConsumer) -> Result<(), Box<dyn std::error::Error>> {
    /// let report = consumer.run(NonZeroUsize::new(16).unwrap(), print).await?;
    /// println!("{} messages", report.acked);
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias("handler", "listener", "at-least-once"))]
    pub async fn run<F, E>(
        &self,
        concurrency: NonZeroUsize,
        process: impl Fn(ReceivedMessage) -> F,
    ) -> Result<ConsumerReport, ReceiveError>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        run(self.source(), concurrency, process).await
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
        run_batches(self.source(), concurrency, BatchLimit { max, wait }, process).await
    }

    /// Requests and delivers no messages until [`resume_all`](Self::resume_all). If the pause lasts for a second, or a quarter of a short
    /// invisible time, the buffered ones are returned to their brokers for other consumers. Messages that the application has can still be settled.
    ///
    /// Single queues cannot be paused, since the broker chooses them.
    #[doc(alias("pause", "suspend"))]
    pub fn pause_all(&self) {
        let Poller { window, settings, .. } = &self.0.poller;
        window.update(|buffer| buffer.pause(Instant::now()));
        settings.paused.notify_one();
    }

    /// Requests messages again after [`pause_all`](Self::pause_all).
    #[doc(alias = "resume")]
    pub fn resume_all(&self) {
        self.0.poller.window.update(LeaseBuffer::resume);
    }

    /// Ends all requests for messages, and returns buffered messages to the brokers. Calls of [`receive`](Self::receive) then fail as closed.
    /// Deliveries can still be acked.
    pub fn close(&self) {
        self.0.close();
    }

    /// Closes the consumer within `bound`, and returns what has become of its messages.
    ///
    /// It is meant for the end of a process. No more messages are requested. Those that [`run`](Self::run) processes are finished and
    /// acked, and buffered messages are returned to their brokers, so that other consumers receive them at once. At the bound, `run` stops
    /// what is still processed, and these messages are returned, too.
    ///
    /// Responses on their way are awaited, for up to three quarters of `bound`, or 5 s at a silent broker.
    /// Requests that brokers hold are abandoned after half a second, or up to 1.5 s if [`PopConsumerBuilder::poll_time`] is at most 1 s. Messages
    /// that arrive for them later are returned as long as the client runs.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the consumer requests no more messages. It returns its buffered ones when it is closed or dropped.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn doc(consumer: rocketmq_client::PopConsumer) {
    /// let report = consumer.shutdown(Duration::from_secs(20)).await;
    /// if report.processed.stopped > 0 {
    ///     println!("{} messages took too long", report.processed.stopped);
    /// }
    /// # }
    /// ```
    #[doc(alias("graceful shutdown", "graceful_shutdown", "drain"))]
    pub async fn shutdown(&self, bound: Duration) -> ConsumerShutdownReport {
        self.0.shut_down(bound).await
    }

    pub(super) fn source(&self) -> &impl DeliverySource<Delivery = Delivery> {
        &*self.0
    }
}

impl PopShared {
    /// Ends the requests in flight, and returns the buffered messages to their brokers.
    fn close(&self) {
        self.poller.closing.cancel();
        self.stop.cancel();
        self.subscription.close();
        self.poller.release(self.poller.window.update(LeaseBuffer::close));
        self.deliveries()
            .waiting_batches
            .close()
            .into_iter()
            .for_each(|batch| self.put_back(batch.into_deliveries()));
    }

    /// Waits for the responses that the brokers have sent so far. The response to a probe follows them on each connection.
    async fn responses_arrived(&self) {
        // In tasks, so that the future of a shutdown stays `Sync`.
        let mut probes = JoinSet::new();
        for broker in self.client.routes.brokers(&self.poller.settler.topic) {
            let bulk = self.client.bulk.clone();
            if bulk.generation(&broker.peer).is_some() {
                probes.spawn(async move {
                    drop(exchange(&bulk, &broker.peer, probe_request(), optional_call()).await)
                });
            }
        }
        while probes.join_next().await.is_some() {}
    }

    /// Waits for the responses in flight, so that their messages can be returned. Then closes, and waits for handlers and acks.
    async fn shut_down(&self, bound: Duration) -> ConsumerShutdownReport {
        let Self { poller, handlers, .. } = self;
        poller.closing.cancel();
        poller.running.close();
        poller.settler.deliveries.lost_acks.disable();
        let returned = async {
            let poll_time = poller.settings.common.poll_time;
            // A short poll is worth waiting for. A long poll is abandoned.
            let wait = if poll_time <= MAX_AWAITED_POLL { RESPONSE_WAIT + poll_time } else { RESPONSE_WAIT };
            let arrived =
                timeout(bound / 4 * 3, async { tokio::join!(sleep(wait), self.responses_arrived()) });
            tokio::select! {
                biased;
                () = poller.running.wait() => {}
                _ = arrived => poller.settler.state.has_abandoned_polls.store(true, Relaxed),
            }
            self.close();
        };
        let finished = async {
            tokio::join!(returned, handlers.finished());
            poller.running.wait().await;
            poller.settler.state.background_acks.until(BackgroundAcks::is_empty).await;
        };
        if timeout(bound, finished).await.is_err() {
            self.close();
            handlers.stop().await;
        }
        let report = poller.settler.deliveries.counters.report();
        let ConsumerShutdownReport { processed, returned, unreturned, unconfirmed_acks, .. } = report;
        let ConsumerReport { acked, failed, stopped, unconfirmed } = processed;
        tracing::info!(group = %poller.settler.group, acked, failed, stopped, unconfirmed, unconfirmed_acks, returned, unreturned, "a consumer has shut down");
        report
    }
}

impl DrainedConsumer for PopShared {
    fn drain(self: Arc<Self>, bound: Duration) -> Pin<Box<dyn Future<Output = ShutdownReport> + Send>> {
        self.poller.closing.cancel();
        let before = self.poller.settler.deliveries.counters.ended();
        boxed(async move {
            let ConsumerShutdownReport { processed: after, unreturned, .. } = self.shut_down(bound).await;
            ShutdownReport {
                unreturned: usize::try_from(unreturned).unwrap_or(usize::MAX),
                ..after.since(before)
            }
        })
    }

    fn processing(&self) -> &TaskTracker {
        &self.deliveries().handlers
    }
}

impl Drop for PopShared {
    fn drop(&mut self) {
        self.poller.closing.cancel();
        self.stop.cancel();
        self.poller.release(self.poller.window.update(LeaseBuffer::close));
        self.client.unsubscribe(&self.subscription);
    }
}

impl fmt::Debug for PopConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Settler { group, topic, .. } = &*self.0.poller.settler;
        f.debug_struct("PopConsumer")
            .field("group", &Excerpt::name(group))
            .field("topic", &Excerpt::name(topic))
            .finish_non_exhaustive()
    }
}

/// How long a shutdown waits for brokers to serve the requests that they have just got.
const RESPONSE_WAIT: Duration = Duration::from_millis(500);
/// The longest poll time whose end a shutdown waits for.
const MAX_AWAITED_POLL: Duration = Duration::from_secs(1);
