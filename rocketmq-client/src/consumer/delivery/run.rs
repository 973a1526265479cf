//! The loop that runs a handler for each message or batch, for all kinds of consumer.
//!
//! # Parts
//!
//! - The loop keeps the application's function, which therefore need not be `Send` or `'static`.
//! - The loop owns a [`WorkerPool`], whose tasks run one handler at a time. Dropping the loop stops them.
//! - A [`Call`] runs one handler with its span and its timeout, and catches its panic.
//! - The consumer is the [`DeliverySource`], which hands out messages. Its [`Supervisor`] keeps them from
//!   other consumers while their handler runs, and settles them.
//! - The loop of `run_batches` gets its batches from a [`BatchCollector`].
//! - The workers of one `run_batches` share a [`Narrowing`], which calls the handler again for parts of a
//!   failed batch.
//!
//! # The life of a message
//!
//! 1. The loop waits until fewer than `concurrency` handlers run, and then for a message.
//! 2. The loop calls the application's function, and passes the future to a worker. From then on a shutdown
//!    waits for the handler.
//! 3. The worker polls the future until it ends or times out, or until the supervisor stops it.
//! 4. The supervisor acks the message, fails it or takes it back, and counts that outcome for the report.
//!
//! # Why workers do not receive messages themselves
//!
//! That would save at most about 1.5 µs of CPU time per message. Workers would have to call the application's
//! function under a lock, and a handler that computes could strand the worker that it has just woken.

use std::{fmt, num::NonZeroUsize, pin::pin, sync::Arc};

use tokio::{sync::mpsc::UnboundedReceiver, task::coop::consume_budget};
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::{
    batch_collector::BatchCollector,
    concurrency::RunLimit,
    handler::{
        call::{Call, CallState},
        narrowing::{CallRequest, Narrowing, first_part},
        report::{ConsumerReport, Counters, InProgress},
        supervisor::Supervisor,
    },
    receive::{BatchLimit, DeliverySource, Receiver},
    workers::WorkerPool,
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
        let Some(job) = run.call(deliveries, 1, |part| process(ReceivedMessage::clone(&part[0]))) else {
            continue;
        };
        run.workers.start(job, |mut worker| {
            let supervisor = Arc::clone(source.supervisor());
            async move {
                let mut state = CallState::default();
                while let Some(Job { token: _token, call, deliveries, in_progress }) = worker.next().await {
                    let processed = call.run(&*supervisor, &deliveries, 1, &mut state).await;
                    let [delivery] = deliveries;
                    supervisor.conclude(delivery, &processed, in_progress).await;
                }
            }
        });
    }
}

/// Runs `process` for each batch, until the source is closed or fails.
pub(crate) async fn run_batches<S: DeliverySource, F, E>(
    source: &S,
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
    let mut collector = BatchCollector::new(source, limit);
    loop {
        let next = collector.next(&run.limit, &mut run.workers);
        let deliveries = match answering(&mut requests, &mut process, next).await {
            // The consumer took the messages back while the batch was filling.
            Ok(deliveries) if deliveries.is_empty() => continue,
            Ok(deliveries) => deliveries,
            Err(error) => {
                // Returns incomplete batches to the buffer before waiting for the handlers.
                drop(collector);
                return answering(&mut requests, &mut process, run.end(error)).await;
            }
        };
        let len = first_part(&**source.supervisor(), &deliveries);
        let function =
            |part: &[S::Delivery]| process(part.iter().map(|it| ReceivedMessage::clone(it)).collect());
        let Some(job) = run.call(deliveries, len, function) else { continue };
        run.workers.start(job, |mut worker| {
            let supervisor = Arc::clone(source.supervisor());
            let narrowing = Arc::clone(&narrowing);
            async move {
                let mut state = CallState::default();
                while let Some(Job { token: _token, call, deliveries, in_progress }) = worker.next().await {
                    narrowing.search(&*supervisor, deliveries, in_progress).run(call, &mut state).await;
                }
            }
        });
    }
}

/// Waits for `future`, and meanwhile calls `process` for the parts of failed batches. `process` is borrowed
/// mutably, so that it need not be `Sync`.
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

/// The handlers of one run: futures `F`, each for the deliveries `D`. Dropping this value stops the handlers.
struct Run<'a, S, F, D> {
    source: &'a S,
    limit: RunLimit<'a>,
    counters: Counters,
    workers: WorkerPool<Job<F, D>>,
}

/// A handler on its way to a worker.
struct Job<F, D> {
    call: Call<F>,
    deliveries: D,
    in_progress: InProgress,
    /// A shutdown waits for this token and then reads the counters, so the token has to be dropped last, also
    /// if the worker is aborted. Therefore it is the last field here, and the first one in a pattern.
    token: TaskTrackerToken,
}

impl<'a, S: DeliverySource, F, D: AsRef<[S::Delivery]>> Run<'a, S, F, D> {
    fn new(source: &'a S, concurrency: NonZeroUsize) -> Self {
        source.monitor().consumer.receiving();
        let limit = source.deliveries().concurrency.add_run(concurrency);
        Self { source, limit, counters: source.deliveries().counters.of_run(), workers: WorkerPool::new() }
    }

    /// Waits for a free handler slot, and then for `next`. `next` must be cancel safe, because both waits
    /// restart if the application changes the concurrency. While a slot is free, a finishing handler does not
    /// wake the loop.
    async fn when_room<N: Future>(&mut self, mut next: impl FnMut() -> N) -> N::Output {
        consume_budget().await;
        loop {
            let limit = self.limit.get();
            if self.limit.while_at(limit, |cx| self.workers.poll_below(limit, cx)).await.is_none() {
                continue;
            }
            let mut next = pin!(next());
            let received = self.limit.while_at(limit, |cx| {
                let polled = next.as_mut().poll(cx);
                if polled.is_pending() {
                    self.workers.poll_dismissal(cx);
                }
                polled
            });
            if let Some(output) = received.await {
                return output;
            }
        }
    }

    /// Calls the application's `function` for the first `len` of `deliveries`, unless no handler may begin.
    fn call<E>(
        &self,
        deliveries: D,
        len: usize,
        function: impl FnOnce(&[S::Delivery]) -> F,
    ) -> Option<Job<F, D>>
    where
        F: Future<Output = Result<(), E>> + Send,
        E: fmt::Display + Send + 'static,
    {
        let supervisor = self.source.supervisor();
        // The token is taken first. So a shutdown either waits for it, or has begun before `admit` is asked.
        let token = supervisor.deliveries().handlers.token();
        let messages = deliveries.as_ref();
        let first = messages.first()?;
        if !supervisor.admit(messages) {
            return None;
        }
        messages.iter().for_each(|delivery| supervisor.context(delivery).operations.consumed());
        let in_progress = self.counters.begin_processing(messages.len());
        let part = &messages[..len];
        let call = Call::new(supervisor.context(first).propagation.extract(part), || function(part));
        Some(Job { call, deliveries, in_progress, token })
    }

    /// Waits for the handlers, and returns the run's result. A closed consumer yields `Ok`.
    async fn end(mut self, cause: ReceiveError) -> Result<ConsumerReport, ReceiveError> {
        self.workers.finish().await;
        self.source.supervisor().counted(&self.counters).await;
        if matches!(cause, ReceiveError::Closed) {
            return Ok(self.counters.report().processed);
        }
        // Unregister first, so that the last of several failing runs finds no other.
        drop(self.limit);
        let has_other_runs = self.source.deliveries().concurrency.of_all_runs() > 0;
        self.source.monitor().run_failed(&cause, has_other_runs);
        Err(cause)
    }
}
