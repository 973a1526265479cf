//! The traits by which code is generic over consumers and their deliveries.

use std::{
    fmt,
    num::{NonZeroU32, NonZeroUsize},
    ops::Deref,
    time::Duration,
};

use futures_core::Stream;

use super::{
    delivery::{
        handler::{
            error::HandlerError,
            report::{ConsumerReport, ConsumerShutdownReport},
        },
        receive::DeliverySource,
        run_handle::RunHandle,
    },
    error::{ReceiveError, SettleError},
    group::{GroupConsumer, GroupDelivery, GroupShutdownReport},
    pop::{Delivery, PopConsumer},
    pull::{PullConsumer, PullShutdownReport, PulledMessage},
    status::snapshot::ConsumerStatus,
};
use crate::message::received::ReceivedMessage;

/// What [`GroupConsumer`], [`PopConsumer`] and [`PullConsumer`] have in common. Only they implement it.
///
/// Each method calls that of the same name, whose documentation has the errors and the cancel safety.
///
/// # Examples
///
/// ```no_run
/// use rocketmq_client::{HandlerError, MessageConsumer, MessageDelivery};
///
/// async fn print_all(consumer: impl MessageConsumer) -> Result<(), Box<dyn std::error::Error>> {
///     loop {
///         let delivery = consumer.receive().await?;
///         let printed = str::from_utf8(delivery.body()).map(|text| println!("{text}"));
///         delivery.settle(printed.map_err(HandlerError::dead_letter)).await?;
///     }
/// }
/// ```
pub trait MessageConsumer: Clone + fmt::Debug + Send + Sync + sealed::Sealed + 'static {
    /// A message that the application has to settle.
    type Delivery: MessageDelivery;
    /// The result of a shutdown.
    type ShutdownReport: fmt::Debug + Send;

    /// Waits until the group has a position in each queue.
    fn start(&self) -> impl Future<Output = Result<(), ReceiveError>> + Send;

    /// Returns the state of the consumer, and which of its peers cannot be asked.
    fn status(&self) -> ConsumerStatus;

    /// Waits for the next message.
    fn receive(&self) -> impl Future<Output = Result<Self::Delivery, ReceiveError>> + Send;

    /// Waits for the next message, and returns it with those that are buffered, up to `max` in all.
    fn receive_batch(
        &self,
        max: NonZeroUsize,
    ) -> impl Future<Output = Result<Vec<Self::Delivery>, ReceiveError>> + Send;

    /// Waits for the next message, and then up to `wait` until there are `max`.
    fn receive_batch_within(
        &self,
        max: NonZeroUsize,
        wait: Duration,
    ) -> impl Future<Output = Result<Vec<Self::Delivery>, ReceiveError>> + Send;

    /// The messages as a stream, which ends when the consumer is closed.
    fn messages(&self) -> impl Stream<Item = Result<Self::Delivery, ReceiveError>> + Send + Unpin + 'static;

    /// Processes messages with `process`, up to `concurrency` at the same time, until the consumer is closed.
    fn run<F, E>(
        &self,
        concurrency: NonZeroUsize,
        process: impl Fn(ReceivedMessage) -> F + Send,
    ) -> impl Future<Output = Result<ConsumerReport, ReceiveError>> + Send
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static;

    /// The same for batches of up to `max` messages, each of which waits up to `wait` to fill.
    ///
    /// A message only becomes a dead letter if it has failed alone, or the handler has [named it](HandlerError::for_messages). So a batch
    /// that fails is halved, and `process` is called for each half, until the bad messages are alone. That uses up no attempts, and takes about
    /// 14 further calls for one bad message in 100. `process` can therefore see a message several times, and should have no effect if it fails.
    ///
    /// If all of these calls fail, as in an outage, the batch is retried as a whole, and only one batch in 5 s is halved until a call
    /// succeeds. A batch with [`HandlerError::retry_after`] is retried as a whole, too. Messages that would become dead letters are still
    /// tried alone: during an outage, 0.1 s apart.
    ///
    /// In an ordered consumer, the messages after a failed one wait for it.
    ///
    /// From its third attempt on, an ordered message that holds up its whole batch is tried alone.
    fn run_batches<F, E>(
        &self,
        concurrency: NonZeroUsize,
        max: NonZeroUsize,
        wait: Duration,
        process: impl Fn(Vec<ReceivedMessage>) -> F + Send,
    ) -> impl Future<Output = Result<ConsumerReport, ReceiveError>> + Send
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static;

    /// Starts [`run`](Self::run) in a task of its own, which ends with the consumer. The task has a handle of the consumer, so end that by
    /// [`shutdown`](Self::shutdown), [`close`](Self::close) or [`Client::shutdown`](crate::Client::shutdown).
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    fn spawn<F, E>(
        &self,
        concurrency: NonZeroUsize,
        process: impl Fn(ReceivedMessage) -> F + Send + 'static,
    ) -> RunHandle
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        let consumer = self.clone();
        RunHandle::spawn(async move { consumer.run(concurrency, process).await })
    }

    /// As [`spawn`](Self::spawn), for [`run_batches`](Self::run_batches).
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    fn spawn_batches<F, E>(
        &self,
        concurrency: NonZeroUsize,
        max: NonZeroUsize,
        wait: Duration,
        process: impl Fn(Vec<ReceivedMessage>) -> F + Send + 'static,
    ) -> RunHandle
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        let consumer = self.clone();
        RunHandle::spawn(async move { consumer.run_batches(concurrency, max, wait, process).await })
    }

    /// Sets how many messages this consumer delivers in a second from now on, to all its runs and receivers together. `None` lifts the limit.
    ///
    /// Messages are spread evenly, and retries count. They wait in the buffer, so no `process_timeout` runs meanwhile. A [`PopConsumer`] buffers
    /// only what it delivers in a quarter of the invisible time.
    ///
    /// Two kinds of message do not wait, and the next ones make up for them, for up to 10 s:
    ///
    /// - Those that join a batch. With a rate of 50, a batch holds at most 50 messages.
    /// - Those that a [`GroupConsumer`] has to finish before a hand-over, because others have overtaken them.
    ///
    /// The further calls of a handler for the halves of a failed batch do not count.
    fn set_max_rate(&self, per_second: Option<NonZeroU32>);

    /// Replaces the `concurrency` of each run of this consumer, also of runs that begin later.
    ///
    /// A lower number stops no handler: the next one begins once fewer are left.
    #[doc(alias = "updateCorePoolSize")]
    fn set_concurrency(&self, concurrency: NonZeroUsize);

    /// Delivers no messages until [`resume_all`](Self::resume_all).
    fn pause_all(&self);

    /// Ends a pause.
    fn resume_all(&self);

    /// Ends the consumer in the background.
    fn close(&self);

    /// Ends the consumer within `bound`.
    fn shutdown(&self, bound: Duration) -> impl Future<Output = Self::ShutdownReport> + Send;
}

/// What [`GroupDelivery`], [`Delivery`] and [`PulledMessage`] have in common. Only they implement it.
pub trait MessageDelivery:
    Deref<Target = ReceivedMessage> + fmt::Debug + Send + Sync + sealed::Sealed + 'static
{
    /// Settles the message as `run` does for a handler that returns `result`: it is acked, delivered again, or becomes a dead letter.
    ///
    /// # Errors
    ///
    /// A broker has not confirmed the outcome. The message is not lost: it may be delivered again.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the message may be settled, be delivered again, or both.
    fn settle(self, result: Result<(), HandlerError>)
    -> impl Future<Output = Result<(), SettleError>> + Send;
}

mod sealed {
    #[expect(
        unnameable_types,
        reason = "no other crate may implement the traits, so that they can get further methods"
    )]
    pub trait Sealed {}
}

macro_rules! implement {
    ($consumer:ty, $delivery:ty, $report:ty) => {
        impl sealed::Sealed for $consumer {}
        impl sealed::Sealed for $delivery {}

        impl $consumer {
            /// Starts [`run`](Self::run) in a task of its own: see [`MessageConsumer::spawn`].
            ///
            /// # Panics
            ///
            /// Outside a Tokio runtime.
            pub fn spawn<F, E>(
                &self,
                concurrency: NonZeroUsize,
                process: impl Fn(ReceivedMessage) -> F + Send + 'static,
            ) -> RunHandle
            where
                F: Future<Output = Result<(), E>> + Send + 'static,
                E: fmt::Display + Send + 'static,
            {
                MessageConsumer::spawn(self, concurrency, process)
            }

            /// Starts [`run_batches`](Self::run_batches) in a task of its own: see [`MessageConsumer::spawn`].
            ///
            /// # Panics
            ///
            /// Outside a Tokio runtime.
            pub fn spawn_batches<F, E>(
                &self,
                concurrency: NonZeroUsize,
                max: NonZeroUsize,
                wait: Duration,
                process: impl Fn(Vec<ReceivedMessage>) -> F + Send + 'static,
            ) -> RunHandle
            where
                F: Future<Output = Result<(), E>> + Send + 'static,
                E: fmt::Display + Send + 'static,
            {
                MessageConsumer::spawn_batches(self, concurrency, max, wait, process)
            }

            /// Sets how many messages are delivered in a second from now on: see [`MessageConsumer::set_max_rate`].
            pub fn set_max_rate(&self, per_second: Option<NonZeroU32>) {
                self.source().set_max_rate(per_second);
            }

            /// Sets how many handlers each run has from now on: see [`MessageConsumer::set_concurrency`].
            pub fn set_concurrency(&self, concurrency: NonZeroUsize) {
                self.source().deliveries().concurrency.set(concurrency);
            }
        }

        impl MessageConsumer for $consumer {
            type Delivery = $delivery;
            type ShutdownReport = $report;

            async fn start(&self) -> Result<(), ReceiveError> {
                Self::start(self).await
            }

            fn status(&self) -> ConsumerStatus {
                Self::status(self)
            }

            async fn receive(&self) -> Result<$delivery, ReceiveError> {
                Self::receive(self).await
            }

            async fn receive_batch(&self, max: NonZeroUsize) -> Result<Vec<$delivery>, ReceiveError> {
                Self::receive_batch(self, max).await
            }

            async fn receive_batch_within(
                &self,
                max: NonZeroUsize,
                wait: Duration,
            ) -> Result<Vec<$delivery>, ReceiveError> {
                Self::receive_batch_within(self, max, wait).await
            }

            fn messages(
                &self,
            ) -> impl Stream<Item = Result<$delivery, ReceiveError>> + Send + Unpin + 'static {
                Self::messages(self)
            }

            async fn run<F, E>(
                &self,
                concurrency: NonZeroUsize,
                process: impl Fn(ReceivedMessage) -> F + Send,
            ) -> Result<ConsumerReport, ReceiveError>
            where
                F: Future<Output = Result<(), E>> + Send + 'static,
                E: fmt::Display + Send + 'static,
            {
                Self::run(self, concurrency, process).await
            }

            async fn run_batches<F, E>(
                &self,
                concurrency: NonZeroUsize,
                max: NonZeroUsize,
                wait: Duration,
                process: impl Fn(Vec<ReceivedMessage>) -> F + Send,
            ) -> Result<ConsumerReport, ReceiveError>
            where
                F: Future<Output = Result<(), E>> + Send + 'static,
                E: fmt::Display + Send + 'static,
            {
                Self::run_batches(self, concurrency, max, wait, process).await
            }

            fn set_max_rate(&self, per_second: Option<NonZeroU32>) {
                Self::set_max_rate(self, per_second);
            }

            fn set_concurrency(&self, concurrency: NonZeroUsize) {
                Self::set_concurrency(self, concurrency);
            }

            fn pause_all(&self) {
                Self::pause_all(self);
            }

            fn resume_all(&self) {
                Self::resume_all(self);
            }

            fn close(&self) {
                Self::close(self);
            }

            async fn shutdown(&self, bound: Duration) -> $report {
                Self::shutdown(self, bound).await
            }
        }

        impl MessageDelivery for $delivery {
            async fn settle(self, result: Result<(), HandlerError>) -> Result<(), SettleError> {
                self.conclude(result).await
            }
        }
    };
}

implement!(GroupConsumer, GroupDelivery, GroupShutdownReport);
implement!(PopConsumer, Delivery, ConsumerShutdownReport);
implement!(PullConsumer, PulledMessage, PullShutdownReport);
