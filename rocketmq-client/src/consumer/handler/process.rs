//! One call of a handler, from its start to the outcome of its messages.

use std::{any::Any, fmt, ops::Deref, panic::AssertUnwindSafe, pin::pin, sync::Arc};

use futures_util::{
    FutureExt,
    future::{join_all, poll_immediate},
};
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use super::{
    context::HandlerContext,
    error::{FailureAction, HandlerError, choice_in, choice_in_chain},
    message_log::{as_error, describe_error},
    report::{Counters, InProgress},
    tasks::Start,
};
use crate::message::received::ReceivedMessage;

/// What a kind of consumer does for the messages of its handlers.
pub(crate) trait Supervisor: Send + Sync + 'static {
    type Delivery: Deref<Target = ReceivedMessage> + Send + Sync + 'static;

    fn context<'a>(&'a self, delivery: &'a Self::Delivery) -> &'a HandlerContext;

    fn counters(&self) -> &Counters;

    /// The handlers that a shutdown waits for.
    fn handlers(&self) -> &TaskTracker;

    /// Whether a handler may be called. If not, the messages have been taken back.
    fn admit(&self, _deliveries: &[Self::Delivery]) -> bool {
        true
    }

    /// Whether the future of a handler may get its first poll.
    fn may_begin(&self, deliveries: &[Self::Delivery], start: Start) -> bool;

    /// Waits for `process`, and keeps the messages from other consumers meanwhile. `None` if it had to be stopped.
    fn supervise<T: Send>(
        &self,
        deliveries: &[Self::Delivery],
        process: impl Future<Output = T> + Send,
    ) -> impl Future<Output = Option<T>> + Send;

    /// Settles a message, and counts its outcome.
    fn conclude(
        &self,
        delivery: Self::Delivery,
        processed: &Processed,
        in_progress: InProgress,
    ) -> impl Future<Output = ()> + Send;

    /// Waits until the outcomes of concluded messages are in `counters`.
    fn counted(&self, _counters: &Counters) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// The outcome of a handler. `None` if it was stopped.
pub(crate) type Processed = Option<Result<(), HandlerFailure>>;

/// Why messages were not processed.
pub(crate) enum HandlerFailure {
    /// The text of the error with its causes.
    Error(String, FailureAction),
    /// Its text may contain a message of a user, so only the panic hook has it.
    Panic,
}

impl HandlerFailure {
    fn new<E: fmt::Display + 'static>(error: E) -> Self {
        let action = match (&error as &dyn Any).downcast_ref::<HandlerError>() {
            Some(error) => error.action(),
            None => as_error(&error).map_or_else(|| choice_in(&error), choice_in_chain),
        };
        Self::Error(describe_error(&error), action)
    }

    pub(crate) fn reason(&self) -> &str {
        match self {
            Self::Error(reason, _) => reason,
            Self::Panic => PANICKED,
        }
    }

    pub(crate) const fn action(&self) -> FailureAction {
        match self {
            Self::Error(_, action) => *action,
            Self::Panic => FailureAction::Retry,
        }
    }
}

/// Processes one message or a batch with `process`, settles each and counts its outcome.
pub(crate) async fn handle<S: Supervisor, E: fmt::Display + Send + 'static>(
    supervisor: Arc<S>,
    deliveries: impl AsRef<[S::Delivery]> + IntoIterator<Item = S::Delivery, IntoIter: ExactSizeIterator>,
    process: impl Future<Output = Result<(), E>> + Send,
    mut in_progress: InProgress,
    start: Start,
) {
    // A panic of a hook around the handler counts as one of the handler.
    let processed =
        AssertUnwindSafe(call(&*supervisor, deliveries.as_ref(), process, start)).catch_unwind().await;
    let processed = processed.unwrap_or(Some(Err(HandlerFailure::Panic)));
    let mut deliveries = deliveries.into_iter();
    if deliveries.len() > 1 {
        // Together, so that their acks share requests.
        let all = deliveries.map(|delivery| supervisor.conclude(delivery, &processed, in_progress.split()));
        Box::pin(join_all(Vec::from_iter(all))).await;
    } else if let Some(delivery) = deliveries.next() {
        supervisor.conclude(delivery, &processed, in_progress).await;
    }
}

async fn call<S: Supervisor, E: fmt::Display + Send + 'static>(
    supervisor: &S,
    deliveries: &[S::Delivery],
    process: impl Future<Output = Result<(), E>> + Send,
    start: Start,
) -> Processed {
    let context = supervisor.context(deliveries.first().filter(|_| supervisor.may_begin(deliveries, start))?);
    // Pinned here, because the task would otherwise have room for a copy in each wrapper.
    let mut observed = pin!(context.observe(deliveries, process));
    // A handler that does not wait needs no timer.
    if let Some(result) = poll_immediate(&mut observed).await {
        return Some(result.map_err(HandlerFailure::new));
    }
    // Boxed, so that the future of each message, which is moved several times, is small.
    let supervised = Box::pin(supervisor.supervise(deliveries, timeout(context.timeout, observed)));
    Some(match supervised.await? {
        Ok(result) => result.map_err(HandlerFailure::new),
        Err(_) => {
            let reason = format!("it was stopped after the process_timeout of {:?}", context.timeout);
            Err(HandlerFailure::Error(reason, FailureAction::Retry))
        }
    })
}

pub(crate) const PANICKED: &str = "the handler has panicked";
