//! Receiving messages.

mod ack_queues;
mod batch_size;
mod builder;
mod dead_letters;
mod delivery;
mod error;
mod filter;
mod handler;
mod lease;
mod leased;
mod long_poll;
mod message_stream;
mod monitor;
mod observed_process;
mod poll;
mod proxy;
mod pull;
mod receive_all;
mod report;
mod route_watcher;
mod settle;
mod source;
mod start;
mod status;
mod unreadable;
mod window;

use std::{
    fmt,
    num::NonZeroUsize,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
    time::Duration,
};

use futures_core::Stream;
use rocketmq_transport::Excerpt;
use tokio::{task::JoinSet, time::timeout};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use tracing::Instrument;

use self::{
    batch_size::BatchSize,
    handler::Handlers,
    message_stream::MessageStream,
    observed_process::ProcessObserver,
    poll::{PollSettings, Poller},
    receive_all::receive_from_all,
    report::{Counters, Handled},
    settle::Settler,
    source::DeliveryOrder,
    window::{Window, WindowLimits},
};
pub use self::{
    builder::ConsumerBuilder,
    delivery::Delivery,
    error::{ReceiveError, SettleError},
    filter::MessageFilter,
    pull::{
        InvalidOffset, PullConsumer, PullConsumerBuilder, PullShutdownReport, PulledMessage, QueuePosition,
    },
    report::{ConsumerReport, ConsumerShutdownReport},
    status::{BrokerStatus, ConsumerStatus},
};
use crate::{
    build_error::BuildError,
    core::ClientCore,
    observe::{ConsumerObserver, ConsumerOperation},
    offsets::Offsets,
    received::ReceivedMessage,
    subscriptions::Subscription,
    tasks::RestartableTask,
};

/// Receives the messages of a topic for a consumer group. A handle is cheap to clone.
///
/// The consumers of a group share the messages of the topic: each message is delivered to one of them, and again after its invisible time
/// unless it was acked. After 16 deliveries ([`ConsumerBuilder::max_attempts`]) it is moved to the topic `%DLQ%<group>`. Needs brokers of
/// version 5.0 or later.
///
/// Messages are requested before the application receives them, up to [`ConsumerBuilder::max_buffered`]. Acks and all other requests of the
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
/// let consumer = client.consumer("billing", "orders").build()?;
/// loop {
///     let delivery = consumer.receive().await?;
///     println!("{}: {} bytes", delivery.message_id(), delivery.body().len());
///     delivery.ack().await?;
/// }
/// # }
/// ```
#[derive(Clone)]
pub struct Consumer(Arc<ConsumerState>);

struct ConsumerState {
    client: Arc<ClientCore>,
    subscription: Arc<Subscription>,
    poller: Poller,
    polling: RestartableTask,
    handlers: Handlers,
    order: DeliveryOrder,
    stop: CancellationToken,
    _stop_on_drop: DropGuard,
}

impl ConsumerBuilder {
    /// Checks the settings and creates the consumer. No message is requested before the first [`Consumer::receive`].
    ///
    /// # Errors
    ///
    /// The first invalid setting. [`BuildError::ConsumerGroupInUse`] if the client has a consumer of the group with another filter or order for
    /// the topic.
    pub fn build(self) -> Result<Consumer, BuildError> {
        self.check()?;
        let monitor = self.monitor();
        let client = self.client;
        let subscription = self.filter.subscription(&self.group, &self.topic, self.order.sharing());
        let subscription = client.subscribe(subscription)?;
        let namespace = client.routes.namespace();
        let names = (namespace.qualify(&self.group).into(), namespace.qualify(&self.topic).into());
        let settler = Settler {
            observer: ConsumerObserver::new(&self.topic, &self.group),
            acks: Arc::new(ack_queues::AckQueues::new(client.transport.clone(), client.tasks.clone(), names)),
            transport: client.transport.clone(),
            routes: client.routes.clone(),
            group: self.group,
            topic: self.topic,
            timeout: self.ack_timeout,
        };
        let stop = client.tasks.shutdown_token();
        let poller = Poller {
            settler,
            monitor,
            tasks: client.tasks.clone(),
            running: TaskTracker::new(),
            closing: stop.child_token(),
            window: Arc::new(Window::new(WindowLimits {
                messages: self.max_buffered,
                bytes: self.max_buffered_bytes,
            })),
            counters: Counters::default(),
            settings: Arc::new(PollSettings {
                filter: self.filter,
                start: self.start,
                invisible_time: self.invisible_time,
                poll_time: self.poll_time,
                max_attempts: self.max_attempts,
                limits: self.limits,
                on_unreadable: self.on_unreadable,
                batch_size: BatchSize::new(client.config.max_frame_bytes),
            }),
        };
        let observer = ProcessObserver::new(&poller.settler, self.before_process, client.trace.clone());
        let handlers = Handlers::new(poller.clone(), observer, self.on_expired);
        let stop_on_drop = stop.clone().drop_guard();
        Ok(Consumer(Arc::new(ConsumerState {
            client,
            subscription,
            poller,
            polling: RestartableTask::default(),
            handlers,
            order: self.order,
            stop,
            _stop_on_drop: stop_on_drop,
        })))
    }
}

impl Consumer {
    /// Waits until each broker of the topic has accepted the consumer and has a position for its group. So the group receives every message that
    /// is sent afterwards. No message is requested yet, so no invisible time begins.
    ///
    /// The call is optional. Without it, a new group gets its positions some time after the first [`receive`](Self::receive) has begun.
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
        let ConsumerState { client, poller, .. } = &*self.0;
        client.ensure_running();
        let started = start::start(poller, Offsets::repeated(Arc::clone(client)));
        poller.closing.run_until_cancelled(started).await.unwrap_or(Err(ReceiveError::Closed))
    }

    /// Returns which name servers and brokers cannot be asked for messages at the moment, and why.
    #[must_use]
    pub fn status(&self) -> ConsumerStatus {
        self.0.poller.monitor.status()
    }

    /// Waits for the next message.
    ///
    /// # Errors
    ///
    /// Only [permanent](ReceiveError::is_permanent) ones: a broker rejects the consumer, or the topic does not exist. During other failures the
    /// consumer continues at the remaining brokers. They are logged, and [`status`](Self::status) has them.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no message is lost if the future is dropped.
    pub async fn receive(&self) -> Result<Delivery, ReceiveError> {
        let receiving = self.0.poller.settler.observer.begin(ConsumerOperation::Receive, None);
        let mut received = self.next().instrument(receiving.span.clone()).await;
        if let Ok(delivery) = &mut received {
            receiving.add_message(delivery);
            delivery.trace(self.0.client.trace.as_ref());
        }
        receiving.end(&received);
        received
    }

    async fn next(&self) -> Result<Delivery, ReceiveError> {
        let ConsumerState { client, poller, polling, order, stop, .. } = &*self.0;
        if poller.closing.is_cancelled() {
            return Err(ReceiveError::Closed);
        }
        client.ensure_running();
        let receive = || {
            let received = receive_from_all(poller.clone(), *order, stop.clone());
            poller.running.track_future(received)
        };
        client.tasks.ensure_running(polling, receive);
        loop {
            let next = tokio::select! {
                biased;
                next = poller.window.next() => next?,
                () = poller.closing.cancelled() => return Err(ReceiveError::Closed),
            };
            match next.message.unpack() {
                Ok(message) => {
                    poller.settler.observer.consumed();
                    return Ok(Delivery::new(message, next.lease, poller.settler.clone()));
                }
                Err(error) => poller.report_unreadable(&error),
            }
        }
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
    /// use rocketmq_client::Consumer;
    ///
    /// # async fn doc(consumer: Consumer) -> Result<(), Box<dyn std::error::Error>> {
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
    /// A message is acked when its future returns `Ok`. After an error it is delivered again: after 10 s for the first time, and
    /// later each time, as with the Java client. After a panic it is delivered again when its invisible time ends. That is extended while a
    /// message is processed, however long that takes. [`ConsumerBuilder::on_expired`] says if that has failed.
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
    /// use rocketmq_client::{Consumer, ReceivedMessage};
    ///
    /// async fn print(message: ReceivedMessage) -> io::Result<()> {
    ///     println!("{}: {} bytes", message.message_id(), message.body().len());
    ///     Ok(())
    /// }
    ///
    /// # async fn doc(consumer: Consumer) -> Result<(), Box<dyn std::error::Error>> {
    /// let report = consumer.run(NonZeroUsize::new(16).unwrap(), print).await?;
    /// println!("{} messages", report.acked);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn run<F, E>(
        &self,
        concurrency: NonZeroUsize,
        process: impl Fn(ReceivedMessage) -> F,
    ) -> Result<ConsumerReport, ReceiveError>
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        let handlers = &self.0.handlers;
        let (mut report, mut in_progress) = (ConsumerReport::default(), JoinSet::new());
        let result = loop {
            tokio::select! {
                Some(ended) = in_progress.join_next() => report.count(ended.unwrap_or(Handled::Failed)),
                received = self.next(), if in_progress.len() < concurrency.get() => match received {
                    Ok(delivery) => {
                        let processed = catch_unwind(AssertUnwindSafe(|| process(delivery.message().clone())));
                        // A panic of the function counts as one of its future.
                        let processed = async { processed.unwrap_or_else(|panic| resume_unwind(panic)).await };
                        in_progress.spawn(handlers.handle(delivery, processed));
                    }
                    Err(error) => break error,
                },
            }
        };
        while let Some(ended) = in_progress.join_next().await {
            report.count(ended.unwrap_or(Handled::Failed));
        }
        if matches!(result, ReceiveError::Closed) { Ok(report) } else { Err(result) }
    }

    /// Ends all requests for messages, and returns buffered messages to the brokers. Calls of [`receive`](Self::receive) then fail as closed.
    /// Deliveries can still be acked.
    pub fn close(&self) {
        self.0.stop.cancel();
        self.0.subscription.close();
        self.0.poller.release(self.0.poller.window.close());
    }

    /// Closes the consumer within `bound`, and returns what has become of its messages.
    ///
    /// It is meant for the end of a process. No more messages are requested. Those that [`run`](Self::run) processes are finished and
    /// acked, and buffered messages are returned to their brokers, so that other consumers receive them at once. At the bound, `run` stops
    /// what is still processed, and these messages are returned, too.
    ///
    /// A broker without messages holds a request for up to [`ConsumerBuilder::poll_time`]. The shutdown waits for it up to three quarters
    /// of `bound`, because the broker would deliver a returned message to this request.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the consumer requests no more messages. It returns its buffered ones when it is closed or dropped.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn doc(consumer: rocketmq_client::Consumer) {
    /// let report = consumer.shutdown(Duration::from_secs(20)).await;
    /// if report.processed.stopped > 0 {
    ///     println!("{} messages took too long", report.processed.stopped);
    /// }
    /// # }
    /// ```
    pub async fn shutdown(&self, bound: Duration) -> ConsumerShutdownReport {
        let ConsumerState { poller, handlers, .. } = &*self.0;
        poller.closing.cancel();
        poller.running.close();
        let returned = async {
            let _ = timeout(bound / 4 * 3, poller.running.wait()).await;
            self.close();
            poller.running.wait().await;
        };
        let finished = async { tokio::join!(returned, handlers.finished()) };
        if timeout(bound, finished).await.is_err() {
            self.close();
            handlers.stop().await;
        }
        poller.counters.report()
    }
}

impl Drop for ConsumerState {
    fn drop(&mut self) {
        self.poller.release(self.poller.window.close());
        self.client.unsubscribe(&self.subscription);
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Settler { group, topic, .. } = &self.0.poller.settler;
        f.debug_struct("Consumer")
            .field("group", &Excerpt::name(group))
            .field("topic", &Excerpt::name(topic))
            .finish_non_exhaustive()
    }
}
