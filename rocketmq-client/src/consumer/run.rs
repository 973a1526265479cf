//! The loop that runs a handler for each message or batch, for all kinds of consumer.

use std::{
    fmt,
    future::poll_fn,
    num::NonZeroUsize,
    pin::pin,
    sync::Arc,
    task::{Poll, Waker},
};

use tokio::{sync::mpsc::UnboundedReceiver, task::coop::consume_budget, time::Instant};

use super::{
    error::ReceiveError,
    handler::{
        call::{self, Call, Deliveries, HandlerFuture},
        narrowing::{CallRequest, HandledBatch, Narrowing},
        report::{ConsumerReport, Counters},
        supervisor::Supervisor,
        tasks::{HandlerTasks, Start, is_quick},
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
        match source.next(Receiver::Handler).await {
            Ok(delivery) => run.call([delivery], |messages| process(ReceivedMessage::clone(&messages[0]))),
            Err(error) => return run.end(error).await,
        }
    }
}

/// Runs `process` for each batch, until the source is closed or fails.
pub(super) async fn run_batches<F, E>(
    source: &impl DeliverySource,
    concurrency: NonZeroUsize,
    limit: BatchLimit,
    mut process: impl Fn(Vec<ReceivedMessage>) -> F,
) -> Result<ConsumerReport, ReceiveError>
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: fmt::Display + Send + 'static,
{
    let (mut run, (narrowing, mut requests)) = (Run::new(source, concurrency), Narrowing::new());
    loop {
        let next = async {
            run.wait_for_room().await;
            next_batch(source, Receiver::Handler, limit).await
        };
        let deliveries = match answering(&mut requests, &mut process, next).await {
            Ok(deliveries) => deliveries,
            Err(error) => return answering(&mut requests, &mut process, run.end(error)).await,
        };
        let batch = HandledBatch { deliveries, narrowing: Arc::clone(&narrowing) };
        run.call(batch, |batch| process(batch.iter().map(|it| ReceivedMessage::clone(it)).collect()));
    }
}

/// Waits for `future`, and meanwhile calls `process` for the parts of failed batches. It is borrowed mutably, so that it need not be `Sync`.
async fn answering<T, F, E>(
    requests: &mut UnboundedReceiver<CallRequest<F>>,
    process: &mut impl FnMut(Vec<ReceivedMessage>) -> F,
    future: impl Future<Output = T>,
) -> T
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: fmt::Display + Send + 'static,
{
    let mut future = pin!(future);
    loop {
        tokio::select! {
            biased;
            Some(request) = requests.recv() => request.answer(&mut *process),
            output = &mut future => return output,
        }
    }
}

/// The handlers of one call. Its drop stops them.
struct Run<'a, S, F> {
    source: &'a S,
    concurrency: NonZeroUsize,
    counters: Counters,
    tasks: HandlerTasks,
    /// The memory of the last future that needed no task.
    spare: Option<HandlerFuture<F>>,
}

impl<'a, S: DeliverySource, F, E> Run<'a, S, F>
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: fmt::Display + Send + 'static,
{
    fn new(source: &'a S, concurrency: NonZeroUsize) -> Self {
        Self {
            source,
            concurrency,
            counters: source.supervisor().counters().of_run(),
            tasks: HandlerTasks::new(),
            spare: None,
        }
    }

    async fn wait_for_room(&mut self) {
        consume_budget().await;
        self.tasks.fewer_than(self.concurrency.get()).await;
    }

    /// Calls the function of the application, unless no handler may begin. After many quick futures, polls this one here, and gives it a task
    /// only if something is left to wait for.
    fn call(
        &mut self,
        deliveries: impl Deliveries<S::Delivery, F>,
        process: impl FnOnce(&[S::Delivery]) -> F,
    ) {
        let (supervisor, messages) = (self.source.supervisor(), deliveries.as_ref());
        // A shutdown either sees this token, or has begun before the admission.
        let admitted = supervisor.handlers().token();
        let Some(first) = messages.first().filter(|_| supervisor.admit(messages)) else { return };
        messages.iter().for_each(|delivery| supervisor.context(delivery).operations.consumed());
        let in_progress = self.counters.begin_processing(messages.len());
        let call = Call::new(supervisor.context(first), messages, self.spare.take(), || process(messages));
        if self.tasks.next_start() == Start::InTask {
            let supervisor = Arc::clone(supervisor);
            return self.tasks.spawn(admitted, async move {
                let (waker, began) = (poll_fn(|cx| Poll::Ready(cx.waker().clone())).await, Instant::now());
                let begun = call.begin(&*supervisor, deliveries.as_ref(), Start::InTask, &waker);
                let was_quick = begun.only_needs_ack(&*supervisor, deliveries.as_ref()) && is_quick(began);
                deliveries.finish(&*supervisor, begun, in_progress).await;
                was_quick
            });
        }
        // A future that waits gets its waker from its task, which polls it again at once.
        let (begun, was_quick) =
            self.tasks.sampled(|| call.begin(&**supervisor, messages, Start::AtOnce, Waker::noop()));
        if begun.only_needs_ack(&**supervisor, messages) {
            self.tasks.count(was_quick);
            self.spare = begun.spare;
            return call::ack(&**supervisor, deliveries, in_progress);
        }
        self.tasks.count(false);
        let supervisor = Arc::clone(supervisor);
        self.tasks.spawn(admitted, async move {
            deliveries.finish(&*supervisor, begun, in_progress).await;
            false
        });
    }

    async fn end(mut self, cause: ReceiveError) -> Result<ConsumerReport, ReceiveError> {
        self.tasks.fewer_than(1).await;
        self.source.supervisor().counted(&self.counters).await;
        if matches!(cause, ReceiveError::Closed) { Ok(self.counters.report().processed) } else { Err(cause) }
    }
}
