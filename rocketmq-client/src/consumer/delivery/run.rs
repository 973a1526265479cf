//! The loop that runs a handler for each message or batch, for all kinds of consumer.
//!
//! # Parts
//!
//! | part | what it does | owner |
//! |---|---|---|
//! | the application's function | returns the future of a handler | the loop, so the function need not be `Send` or `'static` |
//! | [`DeliverySource`] | hands out messages | the consumer |
//! | [`Run`] | has one task for each handler, and limits their number | the loop; dropping the loop stops the handlers |
//! | [`Call`] | runs one handler with its span and its timeout, and catches its panic | the task |
//! | [`Supervisor`] | keeps the messages from other consumers meanwhile, and settles them | the consumer, which shares it with the tasks |
//! | [`Narrowing`] | calls the handler again for parts of a failed batch | the tasks of one `run_batches` |
//!
//! # The life of a message
//!
//! 1. The loop waits until fewer than `concurrency` handlers run, and then for a message.
//! 2. The loop calls the application's function, and spawns a task for the future. From then on a shutdown waits for that task.
//! 3. The task polls the future until it ends or times out, or until the supervisor stops it.
//! 4. The supervisor acks the message, fails it or takes it back, and counts that outcome for the report.

use std::{fmt, num::NonZeroUsize, pin::pin, sync::Arc};

use futures_util::FutureExt;
use tokio::{
    sync::mpsc::UnboundedReceiver,
    task::{JoinSet, coop::consume_budget},
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    concurrency::RunLimit,
    handler::{
        call::Call,
        narrowing::{CallRequest, Narrowing, first_part},
        report::{ConsumerReport, Counters, InProgress},
        supervisor::Supervisor,
    },
    receive::{BatchLimit, DeliverySource, Receiver, next_batch},
};
use crate::{consumer::error::ReceiveError, message::received::ReceivedMessage};

/// Runs `process` for each message, until the source is closed or fails.
pub(crate) async fn run<F, E>(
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
        let deliveries = match run.when_room(|| source.next(Receiver::Handler)).await {
            Ok(delivery) => [delivery],
            Err(error) => return run.end(error).await,
        };
        let Some((call, in_progress, token)) =
            run.call(&deliveries, 1, || process(ReceivedMessage::clone(&deliveries[0])))
        else {
            continue;
        };
        let supervisor = Arc::clone(source.supervisor());
        run.spawn(token, async move {
            let processed = call.run(&*supervisor, &deliveries, 1).await;
            let [delivery] = deliveries;
            supervisor.conclude(delivery, &processed, in_progress).await;
        });
    }
}

/// Runs `process` for each batch, until the source is closed or fails.
pub(crate) async fn run_batches<F, E>(
    source: &impl DeliverySource,
    concurrency: NonZeroUsize,
    limit: BatchLimit,
    mut process: impl Fn(Vec<ReceivedMessage>) -> F,
) -> Result<ConsumerReport, ReceiveError>
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: fmt::Display + Send + 'static,
{
    let mut run = Run::new(source, concurrency);
    let (narrowing, mut requests) = Narrowing::new();
    loop {
        let next = run.when_room(|| next_batch(source, Receiver::Handler, limit));
        let deliveries = match answering(&mut requests, &mut process, next).await {
            Ok(deliveries) => deliveries,
            Err(error) => return answering(&mut requests, &mut process, run.end(error)).await,
        };
        let len = first_part(&**source.supervisor(), &deliveries);
        let messages = || deliveries[..len].iter().map(|it| ReceivedMessage::clone(it)).collect();
        let Some((call, in_progress, token)) = run.call(&deliveries, len, || process(messages())) else {
            continue;
        };
        let supervisor = Arc::clone(source.supervisor());
        let narrowing = Arc::clone(&narrowing);
        run.spawn(token, async move { narrowing.process(&*supervisor, call, deliveries, in_progress).await });
    }
}

/// Waits for `future`, and meanwhile calls `process` for the parts of failed batches. `process` is borrowed mutably, so that it need not be `Sync`.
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

/// The handlers of one run, each in a task. Dropping this value stops the handlers.
struct Run<'a, S> {
    source: &'a S,
    limit: RunLimit<'a>,
    counters: Counters,
    tasks: JoinSet<()>,
}

impl<'a, S: DeliverySource> Run<'a, S> {
    fn new(source: &'a S, concurrency: NonZeroUsize) -> Self {
        let limit = source.deliveries().concurrency.add_run(concurrency);
        Self {
            source,
            limit,
            counters: source.supervisor().deliveries().counters.of_run(),
            tasks: JoinSet::new(),
        }
    }

    /// Waits until a further handler may run, and then for `next`, which has to be cancel safe: both waits begin anew if the application
    /// changes the concurrency. As long as there is room, a handler that ends does not wake the loop.
    async fn when_room<F: Future>(&mut self, mut next: impl FnMut() -> F) -> F::Output {
        consume_budget().await;
        let setting = &self.source.deliveries().concurrency;
        loop {
            let limit = setting.get();
            while self.tasks.try_join_next().is_some() {}
            if self.tasks.len() >= limit.unwrap_or(self.limit.initial).get() {
                setting.while_at(limit, pin!(self.tasks.join_next())).await;
            } else if let Some(output) = setting.while_at(limit, pin!(next())).await {
                return output;
            }
        }
    }

    /// Calls the function of the application for the first `len` of `messages`, unless no handler may begin.
    /// A shutdown waits until the returned token is dropped.
    fn call<F, E>(
        &self,
        messages: &[S::Delivery],
        len: usize,
        process: impl FnOnce() -> F,
    ) -> Option<(Call<F>, InProgress, TaskTrackerToken)>
    where
        F: Future<Output = Result<(), E>> + Send,
        E: fmt::Display + Send + 'static,
    {
        let supervisor = self.source.supervisor();
        // The token is taken first. So a shutdown either waits for it, or has begun before `admit` is asked.
        let token = supervisor.deliveries().handlers.token();
        let first = messages.first()?;
        if !supervisor.admit(messages) {
            return None;
        }
        messages.iter().for_each(|delivery| supervisor.context(delivery).operations.consumed());
        let in_progress = self.counters.begin_processing(messages.len());
        Some((
            Call::new(supervisor.context(first).propagation.extract(&messages[..len]), process),
            in_progress,
            token,
        ))
    }

    /// Runs `handler` in a task. The token is dropped after the handler, also if the task is aborted.
    fn spawn(&mut self, token: TaskTrackerToken, handler: impl Future<Output = ()> + Send + 'static) {
        // Tokio copies the room for a task's future about ten times, which costs more than this allocation.
        self.tasks.spawn(Box::pin(handler).inspect(move |()| drop(token)));
    }

    /// Waits for the handlers, and returns the result of the run. A close is no error.
    async fn end(mut self, cause: ReceiveError) -> Result<ConsumerReport, ReceiveError> {
        while self.tasks.join_next().await.is_some() {}
        self.source.supervisor().counted(&self.counters).await;
        if matches!(cause, ReceiveError::Closed) { Ok(self.counters.report().processed) } else { Err(cause) }
    }
}
