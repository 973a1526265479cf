//! `rmq produce`.

pub(super) mod args;
mod ordered;
mod report;
mod settings;
mod worker;

use std::{
    io,
    process::ExitCode,
    sync::{Arc, OnceLock},
    time::Duration,
};

use rocketmq_client::{EmbeddedBroker, UnconfirmedCommits};
use rocketmq_transport::ErrorChain;
use tokio::{
    sync::Semaphore,
    task::{JoinError, JoinSet},
    time::{Instant, MissedTickBehavior, interval},
};
use tokio_util::sync::CancellationToken;

use self::{
    args::ProduceArgs,
    report::{ReportBuffer, in_flight::InFlightSnapshot, printer::Printer, summary::RunEnd},
    settings::ProduceSettings,
    worker::Worker,
};
use super::broker;
use crate::{
    error::{CommandError, INCOMPLETE},
    input::{
        bodies::{Input, InputEnd},
        lines::LineFormat,
    },
    output::{OutputFormat, log::StderrLog},
    signals::{self, SnapshotSignal},
};

/// Sends the messages and reports the outcome of each.
pub(crate) async fn run(args: ProduceArgs, log: StderrLog) -> Result<ExitCode, CommandError> {
    let settings = ProduceSettings::new(&args)?;
    let format = match args.input {
        Some(OutputFormat::Json) => {
            LineFormat::Json { topic: Arc::clone(&settings.pattern.topic), keeps_queue: args.keep_queue }
        }
        _ if args.keep_queue => return Err(CommandError::usage("--keep-queue needs --input json")),
        Some(OutputFormat::Text) => LineFormat::Text,
        None if args.base64 => LineFormat::Base64,
        None if args.raw => LineFormat::Raw,
        None => LineFormat::Unspecified,
    };
    let input = Input::open(args.content, format, args.count)?.paced(args.sending.period);
    let interrupt = signals::interrupts()?;
    let snapshots = SnapshotSignal::listen()?;
    let embedded = match args.embedded {
        true => Some(broker::start(EmbeddedBroker::builder()).await?),
        false => None,
    };
    let client = settings.client(embedded.as_ref())?;
    let producer = settings.producer(&client)?;
    producer.start().await.map_err(|error| CommandError::failed(ErrorChain::new(&error)))?;
    let worker = Worker {
        producer: producer.clone(),
        pattern: settings.pattern,
        options: settings.options,
        transaction: settings.transaction,
        budget: settings.budget,
        mode: settings.mode,
        submits: settings.submits,
        report: ReportBuffer::new(args.output, settings.mode),
        input,
        room: Semaphore::new(worker::MAX_IN_FLIGHT_BYTES),
        gave_up: OnceLock::new(),
    };
    let printer = Printer::new(args.output, worker.input.len(), log);
    let is_one_queue = args.sharding_key.is_some() || args.queue.is_some();
    // Order needs one send at a time: brokers process a connection's requests on several threads, and later
    // sends overtake a retry.
    let concurrency = args.sending.concurrency;
    if is_one_queue && (concurrency > 1 || args.sending.oneway) && worker.input.len() != Some(1) {
        printer.remark("messages may be stored out of order with --oneway, or --concurrency above 1");
    }
    let run = ProduceRun::start(Arc::new(worker), concurrency.into(), printer);
    let code = run.until_done(&interrupt, snapshots, args.commit_wait).await;
    // A shutdown would wait again for the commits that the run has given up on.
    let has_given_up = producer.confirm_commits(Duration::ZERO).await.is_err();
    client.shutdown(if has_given_up { Duration::ZERO } else { settings.budget.min(SHUTDOWN_TIMEOUT) }).await;
    if let Some(embedded) = embedded {
        embedded.close().await;
    }
    code
}

/// The workers of one run, each a task of its own, and the report.
struct ProduceRun {
    started: Instant,
    worker: Arc<Worker>,
    tasks: JoinSet<io::Result<()>>,
    printer: Printer,
    /// Set once no new sends are started. Sends in flight always run to completion.
    stopped: Option<StopReason>,
}

/// Why no further sends are started before the end of the input.
enum StopReason {
    Interrupted(InputEnd),
    /// The input cannot be read any further.
    InputFailed(io::Error),
    /// The report cannot be written any further.
    OutputFailed(InputEnd),
}

impl ProduceRun {
    fn start(worker: Arc<Worker>, concurrency: u64, printer: Printer) -> Self {
        let started = Instant::now();
        let mut tasks = JoinSet::new();
        for _ in 0..worker.input.len().map_or(concurrency, |len| len.min(concurrency)) {
            match worker.submits {
                true => tasks.spawn(Arc::clone(&worker).run_in_order()),
                false => tasks.spawn(Arc::clone(&worker).run()),
            };
        }
        Self { started, worker, tasks, printer, stopped: None }
    }

    async fn until_done(
        mut self,
        interrupt: &CancellationToken,
        mut snapshots: SnapshotSignal,
        commit_wait: Duration,
    ) -> Result<ExitCode, CommandError> {
        let mut tick = interval(WRITE_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = interrupt.cancelled(), if self.stopped.is_none() => self.interrupt(),
                () = snapshots.next() => {
                    self.printer.remark(&InFlightSnapshot::all(&self.worker.producer).to_string());
                }
                ended = self.tasks.join_next() => match ended {
                    Some(ended) => self.worker_ended(ended)?,
                    None => break,
                },
                () = self.worker.report.wait_until_full() => self.write(),
                _ = tick.tick() => self.write(),
            }
        }
        let elapsed = self.started.elapsed();
        let unconfirmed = self.unconfirmed_commits(interrupt, commit_wait).await;
        self.finish(elapsed, unconfirmed)
    }

    /// The commits that are unconfirmed after `wait`, or at an interrupt.
    async fn unconfirmed_commits(
        &mut self,
        interrupt: &CancellationToken,
        wait: Duration,
    ) -> Option<UnconfirmedCommits> {
        let producer = self.worker.producer.clone();
        let count = producer.confirm_commits(Duration::ZERO).await.err()?.count;
        self.write();
        if !wait.is_zero() && !interrupt.is_cancelled() {
            let seconds = wait.as_secs_f64();
            self.printer
                .remark(&format!("waiting up to {seconds} s for the broker to ask about {count} commits"));
            interrupt.run_until_cancelled(producer.confirm_commits(wait)).await;
        }
        let unconfirmed = producer.confirm_commits(Duration::ZERO).await.err()?;
        self.printer.remark(&unconfirmed.to_string());
        Some(unconfirmed)
    }

    fn interrupt(&mut self) {
        let end = self.worker.input.end();
        let waiting = end.taken.saturating_sub(self.worker.report.ended());
        self.printer.remark(&format!(
            "interrupted: waiting for {waiting} sends in flight; interrupt again to exit \
                              immediately"
        ));
        self.stopped = Some(StopReason::Interrupted(end));
    }

    fn write(&mut self) {
        self.printer.write(&self.worker.report);
        if self.printer.has_failed() && self.stopped.is_none() {
            self.stopped = Some(StopReason::OutputFailed(self.worker.input.end()));
        }
    }

    /// Handles the end of a worker: the input has ended or cannot be read.
    fn worker_ended(&mut self, ended: Result<io::Result<()>, JoinError>) -> Result<(), CommandError> {
        let ended = ended.map_err(|error| CommandError::failed(format_args!("a send was lost: {error}")))?;
        if let Err(error) = ended {
            self.stopped = Some(StopReason::InputFailed(error));
        }
        Ok(())
    }

    /// Reports that no name server has answered. Returns the number of unsent messages, if it is known.
    fn report_giving_up(&mut self, InputEnd { taken, left }: InputEnd) -> Option<u64> {
        // Messages that were read ahead count as taken, and were not sent.
        let unsent = left.map(|left| (left + taken).saturating_sub(self.worker.report.ended()));
        self.write();
        match unsent {
            Some(0) => {}
            Some(count) => {
                self.printer.remark(&format!("no name server answered; {count} more messages were not sent"))
            }
            None => self.printer.remark("no name server answered; the rest of the input was not sent"),
        }
        unsent
    }

    fn finish(
        mut self,
        elapsed: Duration,
        unconfirmed: Option<UnconfirmedCommits>,
    ) -> Result<ExitCode, CommandError> {
        let (interrupted, not_started) = match &self.stopped {
            None => (false, Some(0)),
            Some(StopReason::Interrupted(InputEnd { left, .. })) => (*left != Some(0), *left),
            Some(StopReason::OutputFailed(InputEnd { left, .. })) => (false, *left),
            Some(StopReason::InputFailed(_)) => (false, None),
        };
        let gave_up = self.worker.gave_up.get().copied();
        let not_started = gave_up.map_or(not_started, |end| self.report_giving_up(end));
        let in_flight = InFlightSnapshot::sends(&self.worker.producer);
        let is_complete = not_started == Some(0) && unconfirmed.is_none();
        let end = RunEnd { elapsed, interrupted, not_started, in_flight, unconfirmed };
        let failures = self.printer.finish(&self.worker.report, end);
        if let Some(StopReason::InputFailed(error)) = self.stopped {
            return Err(CommandError::failed(format_args!("the input cannot be read any further: {error}")));
        }
        match failures {
            Ok(0) if is_complete => Ok(ExitCode::SUCCESS),
            Ok(_) => Ok(ExitCode::from(INCOMPLETE)),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(CommandError::OutputClosed),
            Err(error) => Err(CommandError::failed(format_args!("the report cannot be written: {error}"))),
        }
    }
}

/// The shutdown timeout. No send is in flight by then, so shutdown only has to notify the brokers.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long lines of the report are buffered at most.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
