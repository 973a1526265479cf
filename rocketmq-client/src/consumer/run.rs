//! The loop that runs a handler for each message or batch, for all kinds of consumer.

use std::{fmt, num::NonZeroUsize, pin::pin, sync::Arc};

use futures_util::FutureExt;
use tokio::{
    sync::mpsc::UnboundedReceiver,
    task::{JoinSet, coop::consume_budget},
};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    error::ReceiveError,
    handler::{
        call::Call,
        narrowing::{CallRequest, Narrowing},
        report::{ConsumerReport, Counters, InProgress},
        supervisor::Supervisor,
    },
    receive::{BatchLimit, DeliverySource, Receiver, next_batch},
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
        let deliveries = match source.next(Receiver::Handler).await {
            Ok(delivery) => [delivery],
            Err(error) => return run.end(error).await,
        };
        let Some((call, in_progress, token)) =
            run.call(&deliveries, || process(ReceivedMessage::clone(&deliveries[0])))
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
        let messages = || deliveries.iter().map(|it| ReceivedMessage::clone(it)).collect();
        let Some((call, in_progress, token)) = run.call(&deliveries, || process(messages())) else {
            continue;
        };
        let (supervisor, narrowing) = (Arc::clone(source.supervisor()), Arc::clone(&narrowing));
        run.spawn(token, async move { narrowing.process(&*supervisor, call, deliveries, in_progress).await });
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

/// The handlers of one run, each in a task. Its drop stops them.
struct Run<'a, S> {
    source: &'a S,
    concurrency: NonZeroUsize,
    counters: Counters,
    tasks: JoinSet<()>,
}

impl<'a, S: DeliverySource> Run<'a, S> {
    fn new(source: &'a S, concurrency: NonZeroUsize) -> Self {
        Self { source, concurrency, counters: source.supervisor().counters().of_run(), tasks: JoinSet::new() }
    }

    /// Waits until a further handler may run. While one may, the ends of the others wake nobody.
    async fn wait_for_room(&mut self) {
        consume_budget().await;
        while self.tasks.try_join_next().is_some() {}
        if self.tasks.len() >= self.concurrency.get() {
            self.tasks.join_next().await;
        }
    }

    /// Calls the function of the application, unless no handler may begin. A shutdown waits for the token.
    fn call<F, E>(
        &self,
        messages: &[S::Delivery],
        process: impl FnOnce() -> F,
    ) -> Option<(Call<F>, InProgress, TaskTrackerToken)>
    where
        F: Future<Output = Result<(), E>> + Send,
        E: fmt::Display + Send + 'static,
    {
        let supervisor = self.source.supervisor();
        // A shutdown either sees this token, or has begun before the admission.
        let token = supervisor.handlers().token();
        let first = messages.first().filter(|_| supervisor.admit(messages))?;
        messages.iter().for_each(|delivery| supervisor.context(delivery).operations.consumed());
        let in_progress = self.counters.begin_processing(messages.len());
        Some((
            Call::new(supervisor.context(first).propagation.extract(messages), process),
            in_progress,
            token,
        ))
    }

    /// The token is dropped after `handler`, also if that is stopped.
    fn spawn(&mut self, token: TaskTrackerToken, handler: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(handler.inspect(move |()| drop(token)));
    }

    async fn end(mut self, cause: ReceiveError) -> Result<ConsumerReport, ReceiveError> {
        while self.tasks.join_next().await.is_some() {}
        self.source.supervisor().counted(&self.counters).await;
        if matches!(cause, ReceiveError::Closed) { Ok(self.counters.report().processed) } else { Err(cause) }
    }
}
