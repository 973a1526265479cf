//! `rmq copy`.
//!
//! It takes a batch from all queues of the `source`, has the `target` store it, and only then acks it. So
//! the group's offsets never pass a message that the target lacks, and they are all that the next run needs.

pub(super) mod args;
mod checks;
mod outage;
mod source;
mod target;

use std::{pin::pin, process::ExitCode, time::Duration};

use indicatif::ProgressBar;
use serde::Serialize;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::{args::CopyArgs, checks::Topic, source::Source, target::Target};
use crate::{
    connect,
    error::CommandError,
    output::{OutputFormat, json, log::StderrLog, progress, stdout, tally::Tally},
    signals,
};

/// The JSON report.
#[derive(Serialize)]
struct Summary<'a> {
    read: u64,
    stored: u64,
    read_by_broker: &'a Tally,
    stored_by_broker: &'a Tally,
    elapsed_us: u64,
}

pub(crate) async fn run(args: CopyArgs, log: StderrLog) -> Result<ExitCode, CommandError> {
    let began = Instant::now();
    let client = connect::client(&args.client.connect)?;
    let target_client = connect::target::client(&args.target)?.unwrap_or_else(|| client.clone());
    let to_topic = args.to_topic.as_deref().unwrap_or(&args.topic);
    let timeout = args.client.timeout();
    let from = Topic::find("source", &client, &args.topic, timeout).await?;
    let to = Topic::find("target", &target_client, to_topic, timeout).await?;
    checks::before_start(&from, &to, &args.group).await?;
    let mut target = Target::start(&to, &args).await?;
    let mut source = Source::start(&from, &args).await?;
    let interrupt = signals::interrupts()?;
    let bar = progress::bar(source.expected, log);
    let copied = {
        let stop = interrupt.child_token();
        let mut copying = pin!(copy(&mut source, &mut target, &stop, &bar));
        tokio::select! {
            copied = &mut copying => copied,
            error = checks::until_member_joins(&from, &args.group) => {
                stop.cancel();
                copying.await.and(Err(error))
            }
        }
    };
    bar.finish_and_clear();
    let committed = source.finish().await;
    let printed = print(args.output, &source.read, &target.stored, began.elapsed());
    let ended = match copied.and(committed) {
        Ok(()) if interrupt.is_cancelled() && !args.follow => {
            Err(CommandError::failed("interrupted; the same command continues the copy"))
        }
        Ok(()) => checks::no_retries_wait(&from, &args.group).await,
        failed => failed,
    };
    tokio::join!(client.shutdown(SHUTDOWN_TIMEOUT), target_client.shutdown(SHUTDOWN_TIMEOUT));
    ended.and(printed).map(|()| ExitCode::SUCCESS)
}

async fn copy(
    source: &mut Source<'_>,
    target: &mut Target,
    interrupt: &CancellationToken,
    bar: &ProgressBar,
) -> Result<(), CommandError> {
    let is_static = source.is_static;
    while let Some(batch) = interrupt.run_until_cancelled(source.next(bar)).await.unwrap_or(Ok(None))? {
        target.store(batch, is_static, interrupt, bar).await?;
    }
    Ok(())
}

fn print(format: OutputFormat, read: &Tally, stored: &Tally, elapsed: Duration) -> Result<(), CommandError> {
    stdout::print(&match format {
        OutputFormat::Text => {
            format!("read {}\nstored {}\n", read.text("from"), stored.text("at")).into_bytes()
        }
        OutputFormat::Json => json::line(&Summary {
            read: read.total(),
            stored: stored.total(),
            read_by_broker: read,
            stored_by_broker: stored,
            elapsed_us: json::micros(elapsed),
        }),
    })
}

/// Nothing is in flight by then, so a shutdown only has to notify the brokers.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);
