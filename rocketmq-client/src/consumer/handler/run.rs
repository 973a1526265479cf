//! The loop that runs a handler for each message.

use std::{
    any::Any,
    fmt,
    num::NonZeroUsize,
    ops::Deref,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use futures_util::FutureExt;
use tokio::task::coop::consume_budget;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    error::{FailureAction, HandlerError},
    message_log::describe_error,
    report::{ConsumerReport, Counters, InProgress},
    tasks::HandlerTasks,
};
use crate::{consumer::error::ReceiveError, message::received::ReceivedMessage};

/// A consumer, as [`run`] uses it.
pub(crate) trait DeliverySource {
    type Delivery: Deref<Target = ReceivedMessage>;

    /// Cancel safe.
    async fn next(&self) -> Result<Self::Delivery, ReceiveError>;

    /// Returns a token that a shutdown waits for, unless no handler may begin.
    fn admit(&self, delivery: &mut Self::Delivery) -> Option<TaskTrackerToken>;

    /// Processes a delivery with `process`, settles it and counts its outcome.
    fn handle<E: fmt::Display + Send + 'static>(
        &self,
        delivery: Self::Delivery,
        process: impl Future<Output = Result<(), E>> + Send + 'static,
        in_progress: InProgress,
    ) -> impl Future<Output = ()> + Send + 'static;
}

/// Runs `process` for each delivery, until the source is closed or fails.
pub(crate) async fn run<F, E>(
    source: &impl DeliverySource,
    counters: &Counters,
    concurrency: NonZeroUsize,
    process: impl Fn(ReceivedMessage) -> F,
) -> Result<ConsumerReport, ReceiveError>
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: fmt::Display + Send + 'static,
{
    let (counters, mut in_progress) = (counters.of_run(), HandlerTasks::new());
    let result = loop {
        consume_budget().await;
        in_progress.fewer_than(concurrency.get()).await;
        let mut delivery = match source.next().await {
            Ok(delivery) => delivery,
            Err(error) => break error,
        };
        let Some(_admitted) = source.admit(&mut delivery) else { continue };
        let counted = counters.begin_processing();
        let processed = catch_unwind(AssertUnwindSafe(|| process(delivery.clone())));
        // A panic of the function counts as one of its future.
        let processed = async { processed.unwrap_or_else(|panic| resume_unwind(panic)).await };
        let handler = in_progress.boxed(source.handle(delivery, processed, counted));
        in_progress.start(handler).await;
    };
    in_progress.fewer_than(1).await;
    if matches!(result, ReceiveError::Closed) { Ok(counters.ended()) } else { Err(result) }
}

/// Why a message was not processed.
pub(crate) enum HandlerFailure {
    /// The text of the error with its causes.
    Error(String, FailureAction),
    /// Its text may contain a message of a user, so only the panic hook has it.
    Panic,
}

impl HandlerFailure {
    pub(crate) fn new<E: fmt::Display + 'static>(error: E) -> Self {
        let action = (&error as &dyn Any).downcast_ref().map_or(FailureAction::Retry, HandlerError::action);
        Self::Error(describe_error(&error), action)
    }
}

/// The outcome of a handler. `None` if it was stopped.
pub(crate) type Processed = Option<Result<(), HandlerFailure>>;

/// Turns a panic of the handler, or of a hook around it, into a failure.
pub(crate) fn catch_panic(processing: impl Future<Output = Processed>) -> impl Future<Output = Processed> {
    AssertUnwindSafe(processing)
        .catch_unwind()
        .map(|caught| caught.unwrap_or(Some(Err(HandlerFailure::Panic))))
}

pub(crate) const PANICKED: &str = "the handler has panicked";
