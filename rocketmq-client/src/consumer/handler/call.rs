//! One call of a handler, from its start to the outcome of its messages.
//!
//! The first poll needs no task and no timer, so a handler that does not wait costs little more than a function call.

use std::{
    fmt,
    ops::Deref,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    task::{Context, Poll, Waker},
    thread,
};

use futures_util::{FutureExt, future::Fuse};
use tokio::time::timeout;

use super::{
    context::{HandlerContext, Observation},
    error::Choice,
    report::InProgress,
    supervisor::{HandlerFailure, Processed, Supervisor},
    tasks::Start,
};
use crate::{message::received::ReceivedMessage, observe::SenderContext};

/// Boxed, so that a task can take it over after its first poll. Fused, so that it is dropped at its end, and not when its memory is reused.
pub(crate) type HandlerFuture<F> = Pin<Box<Fuse<F>>>;

/// The messages of one call, whose handler is a future `F`.
pub(crate) trait Deliveries<D, F>:
    AsRef<[D]> + IntoIterator<Item = D, IntoIter: ExactSizeIterator + Send> + Send + 'static
{
    /// Waits for the end of the handler, settles each message and counts its outcome.
    fn finish<S: Supervisor<Delivery = D>>(
        self,
        supervisor: &S,
        begun: Begun<F>,
        in_progress: InProgress,
    ) -> impl Future<Output = ()> + Send;
}

impl<D: Send + Sync + 'static, F, E> Deliveries<D, F> for [D; 1]
where
    F: Future<Output = Result<(), E>> + Send,
    E: fmt::Display + Send + 'static,
{
    async fn finish<S: Supervisor<Delivery = D>>(
        self,
        supervisor: &S,
        begun: Begun<F>,
        in_progress: InProgress,
    ) {
        let processed = begun.result(supervisor, &self).await;
        let [delivery] = self;
        supervisor.conclude(delivery, &processed, in_progress).await;
    }
}

/// A handler before its first poll.
pub(crate) struct Call<F> {
    /// The error is a panic of the function, which counts as one of its future.
    future: thread::Result<HandlerFuture<F>>,
    sender: SenderContext,
}

/// A handler after its first poll.
pub(crate) struct Begun<F> {
    progress: Progress<F>,
    /// The memory of its future, if that has ended.
    pub(crate) spare: Option<HandlerFuture<F>>,
}

enum Progress<F> {
    Ended(Processed),
    Waiting(HandlerFuture<F>, Box<Observation>),
}

impl<F: Future<Output = Result<(), E>> + Send, E: fmt::Display + Send + 'static> Call<F> {
    /// Calls the application's `function` for `messages`. Its future goes into `spare`, if there is one.
    #[inline]
    pub(crate) fn new(
        context: &HandlerContext,
        messages: &[impl Deref<Target = ReceivedMessage>],
        spare: Option<HandlerFuture<F>>,
        function: impl FnOnce() -> F,
    ) -> Self {
        Self::in_scope_of(context.propagation.extract(messages), spare, function)
    }

    /// The same for messages whose trace context is `sender`.
    #[inline]
    pub(super) fn in_scope_of(
        sender: SenderContext,
        spare: Option<HandlerFuture<F>>,
        function: impl FnOnce() -> F,
    ) -> Self {
        let future = catch_unwind(AssertUnwindSafe(|| {
            let future = sender.in_scope(function).fuse();
            let Some(mut spare) = spare else { return Box::pin(future) };
            spare.set(future);
            spare
        }));
        Self { future, sender }
    }

    /// Polls the future once, unless it may not begin.
    #[inline]
    pub(crate) fn begin<S: Supervisor>(
        self,
        supervisor: &S,
        deliveries: &[S::Delivery],
        start: Start,
        waker: &Waker,
    ) -> Begun<F> {
        let mut spare = None;
        let poll = || {
            let Self { future, sender } = self;
            let Some(first) = deliveries.first().filter(|_| supervisor.may_begin(deliveries, start)) else {
                return Progress::Ended(None);
            };
            let observation = supervisor.context(first).observe(deliveries, sender);
            let mut future = future.unwrap_or_else(|panic| resume_unwind(panic));
            match observation.in_scope(|| future.as_mut().poll(&mut Context::from_waker(waker))) {
                Poll::Ready(result) => {
                    spare = Some(future);
                    observation.end(&result);
                    Progress::Ended(Some(result.map_err(HandlerFailure::new)))
                }
                Poll::Pending => Progress::Waiting(future, Box::new(observation.detach())),
            }
        };
        // A panic of a hook around the handler counts as one of the handler.
        let progress = catch_unwind(AssertUnwindSafe(poll)).unwrap_or_else(|_| Progress::Ended(panicked()));
        Begun { progress, spare }
    }
}

impl<F: Future<Output = Result<(), E>> + Send, E: fmt::Display + Send + 'static> Begun<F> {
    /// Whether the handler has succeeded, and [`ack`] is all that is left.
    pub(crate) fn only_needs_ack<S: Supervisor>(&self, supervisor: &S, deliveries: &[S::Delivery]) -> bool {
        matches!(self.progress, Progress::Ended(Some(Ok(()))))
            && deliveries.iter().all(|delivery| supervisor.acks_at_once(delivery))
    }

    /// Waits for the end of the handler. Meanwhile `held`, which has its messages and may have more, is kept from other consumers.
    pub(super) async fn result<S: Supervisor>(self, supervisor: &S, held: &[S::Delivery]) -> Processed {
        match self.progress {
            Progress::Ended(processed) => processed,
            Progress::Waiting(future, observation) => {
                // Boxed, so that the task of a handler that does not wait is small.
                let rest = Box::pin(wait(supervisor, held, future, *observation));
                AssertUnwindSafe(rest).catch_unwind().await.unwrap_or_else(|_| panicked())
            }
        }
    }
}

/// Acks the messages of a handler that [only needs that](Begun::only_needs_ack).
#[inline]
pub(crate) fn ack<S: Supervisor, F>(
    supervisor: &S,
    deliveries: impl Deliveries<S::Delivery, F>,
    mut in_progress: InProgress,
) {
    let mut deliveries = deliveries.into_iter();
    while let Some(delivery) = deliveries.next() {
        if deliveries.len() == 0 {
            return supervisor.ack(delivery, in_progress);
        }
        supervisor.ack(delivery, in_progress.split());
    }
}

async fn wait<S: Supervisor, E: fmt::Display + Send + 'static>(
    supervisor: &S,
    deliveries: &[S::Delivery],
    future: impl Future<Output = Result<(), E>> + Send,
    observation: Observation,
) -> Processed {
    let context = supervisor.context(deliveries.first()?);
    let limited = timeout(context.timeout, context.resume(observation, future));
    Some(match supervisor.supervise(deliveries, limited).await? {
        Ok(result) => result.map_err(HandlerFailure::new),
        Err(_) => {
            let reason = format!("it was stopped after the process_timeout of {:?}", context.timeout);
            Err(HandlerFailure::Error(reason, Choice::NONE))
        }
    })
}

const fn panicked() -> Processed {
    Some(Err(HandlerFailure::Panic))
}
