//! The loop that runs a handler for each message or batch, for all kinds of consumer.

use std::{
    fmt,
    num::NonZeroUsize,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
};

use futures_util::FutureExt;
use tokio::task::coop::consume_budget;

use super::{
    error::ReceiveError,
    handler::{
        process::{Supervisor, handle},
        report::{ConsumerReport, Counters},
        tasks::{Handler, HandlerTasks},
    },
    source::{BatchLimit, DeliverySource, Receiver, next_batch},
};
use crate::message::received::ReceivedMessage;

/// Runs `process` for each message, until the source is closed or fails.
pub(super) async fn run<F, E>(
    source: &impl DeliverySource,
    concurrency: NonZeroUsize,
    process: impl Fn(ReceivedMessage) -> F,
) -> Result<ConsumerReport, ReceiveError>
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: fmt::Display + Send + 'static,
{
    let mut run = Run::new(source, concurrency);
    loop {
        run.wait_for_room().await;
        let handler = match source.next(Receiver::Handler).await {
            Ok(delivery) => run.call([delivery], |messages| process(ReceivedMessage::clone(&messages[0]))),
            Err(error) => return run.end(error).await,
        };
        if let Some(handler) = handler {
            run.tasks.start(handler).await;
        }
    }
}

/// Runs `process` for each batch, until the source is closed or fails.
pub(super) async fn run_batches<F, E>(
    source: &impl DeliverySource,
    concurrency: NonZeroUsize,
    limit: BatchLimit,
    process: impl Fn(Vec<ReceivedMessage>) -> F,
) -> Result<ConsumerReport, ReceiveError>
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: fmt::Display + Send + 'static,
{
    let mut run = Run::new(source, concurrency);
    loop {
        run.wait_for_room().await;
        let handler = match next_batch(source, Receiver::Handler, limit).await {
            Ok(batch) => {
                run.call(batch, |batch| process(batch.iter().map(|it| ReceivedMessage::clone(it)).collect()))
            }
            Err(error) => return run.end(error).await,
        };
        if let Some(handler) = handler {
            run.tasks.start(handler).await;
        }
    }
}

/// The handlers of one call. Its drop stops them.
struct Run<'a, S> {
    source: &'a S,
    concurrency: NonZeroUsize,
    counters: Counters,
    tasks: HandlerTasks,
}

impl<'a, S: DeliverySource> Run<'a, S> {
    fn new(source: &'a S, concurrency: NonZeroUsize) -> Self {
        Self {
            source,
            concurrency,
            counters: source.supervisor().counters().of_run(),
            tasks: HandlerTasks::new(),
        }
    }

    async fn wait_for_room(&mut self) {
        consume_budget().await;
        self.tasks.fewer_than(self.concurrency.get()).await;
    }

    /// Calls the function of the application, and returns all that remains to be done for `deliveries`. `None` if no handler may begin.
    fn call<D, F, E>(&mut self, deliveries: D, process: impl FnOnce(&[S::Delivery]) -> F) -> Option<Handler>
    where
        D: AsRef<[S::Delivery]>
            + IntoIterator<Item = S::Delivery, IntoIter: ExactSizeIterator + Send>
            + Send
            + 'static,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        let (supervisor, messages) = (self.source.supervisor(), deliveries.as_ref());
        // A shutdown either sees this token, or has begun before the admission.
        let admitted = supervisor.handlers().token();
        if !supervisor.admit(messages) {
            return None;
        }
        messages.iter().for_each(|delivery| supervisor.context(delivery).operations.consumed());
        let counted = self.counters.begin_processing(messages.len());
        let sender = supervisor.context(messages.first()?).propagation.extract(messages);
        let processed = catch_unwind(AssertUnwindSafe(|| sender.in_scope(|| process(messages))));
        // A panic of the function counts as one of its future.
        let processed = async { processed.unwrap_or_else(|panic| resume_unwind(panic)).await };
        let handled = handle(Arc::clone(supervisor), deliveries, processed, counted, self.tasks.next_start());
        Some(self.tasks.boxed(handled.map(move |()| drop(admitted))))
    }

    async fn end(mut self, cause: ReceiveError) -> Result<ConsumerReport, ReceiveError> {
        self.tasks.fewer_than(1).await;
        self.source.supervisor().counted(&self.counters).await;
        if matches!(cause, ReceiveError::Closed) { Ok(self.counters.report().processed) } else { Err(cause) }
    }
}
