//! `rmq consume`.

mod ack_line;
pub(super) mod args;
mod group;
mod history;
mod members;
mod output;
mod pop;
mod pull;
mod settings;
mod settlement;
mod source;
mod watch;

use std::{num::NonZeroUsize, process::ExitCode, time::Duration};

use rocketmq_client::Client;
use tokio_util::sync::CancellationToken;

use self::{
    ack_line::AckWriter,
    args::{ConsumeArgs, ModeArg},
    group::GroupSource,
    members::Members,
    output::LineWrite,
    pop::PopSource,
    pull::PullSource,
    source::{MessageSource, SourceReport as _},
    watch::StatusWatch,
};
use crate::{
    connect::client,
    error::{CommandError, INCOMPLETE},
    output::{message::LineFormat, stderr},
    signals,
};

/// Receives messages and writes each to standard output.
pub(crate) async fn run(mut args: ConsumeArgs) -> Result<ExitCode, CommandError> {
    args.mode = args.requested_mode.unwrap_or(if args.report_acks { ModeArg::Pop } else { ModeArg::Pull });
    if let Some(reason) = args.conflict() {
        return Err(CommandError::usage(reason));
    }
    if args.filter.as_ref().is_some_and(|tags| tags.replace("||", "").contains([',', '|', '=', '<', '>'])) {
        stderr::print("warning: --filter takes tags that are separated by ||; for an expression use --sql");
    }
    let interrupt = signals::interrupts()?;
    let client = &client(&args.connect)?;
    let members = &Members::default();
    // The consumer is built afterwards, so the check still sees the group unchanged.
    if interrupt.run_until_cancelled(history::needs_pop(client, &args, members)).await.transpose()?
        == Some(true)
    {
        args.mode = ModeArg::Pop;
    }
    let pulls_by_default = (args.requested_mode, args.mode) == (None, ModeArg::Pull);
    match in_mode(client, &args, members, &interrupt).await {
        // Brokers filter by SQL for POP even without this setting.
        Err(CommandError::Failed(reason)) if pulls_by_default && reason.contains("enablePropertyFilter") => {
            stderr::print("note: using --mode pop, because --sql needs enablePropertyFilter=true otherwise");
            args.mode = ModeArg::Pop;
            in_mode(client, &args, members, &interrupt).await
        }
        // A run without a count is expected to leave nothing behind.
        Ok(_)
            if pulls_by_default
                && args.count.is_none()
                && interrupt.run_until_cancelled(history::has_pop_retry_topic(client, &args)).await
                    == Some(true) =>
        {
            Err(CommandError::failed(
                "an earlier POP consumer of the group has left retries, which a pull does not read; run the \
                 command again to get them",
            ))
        }
        ended => ended,
    }
}

async fn in_mode(
    client: &Client,
    args: &ConsumeArgs,
    members: &Members,
    interrupt: &CancellationToken,
) -> Result<ExitCode, CommandError> {
    interrupt.run_until_cancelled(members.check(client, args)).await.transpose()?;
    let ack_writer = args.report_acks.then(|| AckWriter { interrupt: interrupt.clone() });
    match args.mode {
        ModeArg::Pop => consume(PopSource::new(client, args, ack_writer)?, args, interrupt).await,
        ModeArg::Pull => consume(PullSource::new(client, args)?, args, interrupt).await,
        ModeArg::Group => consume(GroupSource::new(client, args)?, args, interrupt).await,
    }
}

async fn consume(
    source: impl MessageSource,
    args: &ConsumeArgs,
    interrupt: &CancellationToken,
) -> Result<ExitCode, CommandError> {
    let format = LineFormat { output: args.output, body: args.body };
    let mut run =
        ConsumeRun { source, format, count: args.count, idle_timeout: args.idle_timeout(), written: 0 };
    let watch = run.source.watch();
    let ended = tokio::select! {
        ended = run.until_done(&watch, interrupt) => ended,
        error = watch.report((!args.wait_for_topic).then_some(ROUTE_TIMEOUT)) => Err(error),
    };
    let report = run.source.finish().await;
    stderr::print(&format!("messages written: {}, {report}", run.written));
    ended?;
    let is_complete = args.count.is_none_or(|count| run.written == count) && report.is_complete();
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::from(INCOMPLETE) })
}

struct ConsumeRun<S> {
    source: S,
    format: LineFormat,
    /// The number of messages after which the run ends.
    count: Option<u64>,
    /// The time without a message after which the run ends.
    idle_timeout: Option<Duration>,
    written: u64,
}

impl<S: MessageSource> ConsumeRun<S> {
    /// Writes messages until one of the limits or an interrupt.
    ///
    /// # Errors
    ///
    /// The topic cannot be consumed, or standard output cannot be written.
    async fn until_done(
        &mut self,
        watch: &StatusWatch,
        interrupt: &CancellationToken,
    ) -> Result<(), CommandError> {
        loop {
            let left = self.count.map_or(MAX_BATCH, |count| (count - self.written).min(MAX_BATCH));
            let Some(max) = NonZeroUsize::new(left as usize) else { return Ok(()) };
            let Some(next) = interrupt.run_until_cancelled(self.next(max, watch)).await else {
                return watch.check();
            };
            let Some(messages) = next? else { return Ok(()) };
            if !self.write(messages, interrupt).await? {
                return Ok(());
            }
        }
    }

    /// Prints each message and hands it back to the source to be acked or released. Returns false if
    /// interrupted.
    async fn write(
        &mut self,
        messages: Vec<S::Message>,
        interrupt: &CancellationToken,
    ) -> Result<bool, CommandError> {
        let mut write = LineWrite::begin(messages.iter().map(|message| self.format.line(message)).collect());
        let count = messages.len();
        let mut messages = messages.into_iter();
        let ended = loop {
            let waited = interrupt.run_until_cancelled(write.wait()).await;
            let new = write.written() - (count - messages.len());
            for message in messages.by_ref().take(new) {
                self.written += 1;
                self.source.add_written(message).await;
            }
            match waited {
                Some(Ok(false)) => {}
                Some(ended) => break ended,
                None => break Ok(false),
            }
        };
        drop(write);
        messages.for_each(|message| self.source.add_unwritten(message));
        ended
    }

    /// Receives up to `max` messages, or returns `None` at the idle timeout.
    async fn next(
        &mut self,
        max: NonZeroUsize,
        watch: &StatusWatch,
    ) -> Result<Option<Vec<S::Message>>, CommandError> {
        let received = match self.idle_timeout {
            None => self.source.receive(max).await,
            Some(limit) => tokio::select! {
                biased;
                received = self.source.receive(max) => received,
                idle = watch.idle(limit) => return idle.map(|()| None),
            },
        };
        received
            .map(Some)
            .map_err(|error| CommandError::failed(format_args!("{error}{}", self.source.advice(&error))))
    }
}

/// The most messages that are written together.
const MAX_BATCH: u64 = 256;
/// How long the first route lookup may keep failing before the run gives up.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(10);
