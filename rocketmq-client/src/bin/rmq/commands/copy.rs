//! `rmq copy`.
//!
//! For each topic, it takes a batch from all queues of the `source`, has the `target` store it, and only then
//! acks it. So the group's offsets never pass a message that the target lacks, and they are all that the next
//! run needs. Once the copy is complete, `groups` gives other consumer groups their offsets at the target.

pub(super) mod args;
mod checks;
mod cluster;
mod create;
mod groups;
mod members;
mod origin;
mod outage;
mod readers;
mod report;
mod source;
mod target;
mod translation;

use std::{pin::pin, process::ExitCode, time::Duration};

use futures_util::{StreamExt as _, TryStreamExt as _, future::join_all, stream};
use indicatif::ProgressBar;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::{
    args::CopyArgs,
    cluster::{Cluster, MAX_CONCURRENT, Side, TopicPair},
    report::Report,
    source::Source,
    target::Target,
};
use crate::{
    connect,
    error::CommandError,
    output::{log::StderrLog, progress},
    signals,
};

pub(crate) async fn run(args: CopyArgs, log: StderrLog) -> Result<ExitCode, CommandError> {
    let began = Instant::now();
    let name = members::instance_name(args.client.connect.access.instance_name.as_deref());
    let client = connect::build(connect::builder(&args.client.connect)?.instance_name(name))?;
    let target_client = connect::target::client(&args.target)?.unwrap_or_else(|| client.clone());
    let from = Cluster::new(Side::Source, &client, &args);
    let to = Cluster::new(Side::Target, &target_client, &args);
    let topics = find_topics(&from, &to, &args).await?;
    let ended = copy_and_move(&from, &topics, &args, log, began).await;
    // Also after a failure: brokers would go on listing a copy that ends during a heartbeat.
    tokio::join!(client.shutdown(SHUTDOWN_TIMEOUT), target_client.shutdown(SHUTDOWN_TIMEOUT));
    ended.map(|()| ExitCode::SUCCESS)
}

/// Copies `topics`, moves the groups, and prints the report.
async fn copy_and_move<'a>(
    from: &Cluster<'_>,
    topics: &'a [TopicPair<'a>],
    args: &'a CopyArgs,
    log: StderrLog,
    began: Instant,
) -> Result<(), CommandError> {
    let (mut sources, mut targets) = start(topics, args).await?;
    let interrupt = signals::interrupts()?;
    let bar = progress::bar(sources.iter().map(|source| source.expected).sum(), log);
    let copied = {
        let stop = interrupt.child_token();
        let mut copying = pin!(copy_all(&mut sources, &mut targets, &stop, &bar));
        tokio::select! {
            copied = &mut copying => copied,
            error = members::until_one_joins(from, &args.group) => {
                stop.cancel();
                copying.await.and(Err(error))
            }
        }
    };
    bar.finish_and_clear();
    let _listed = members::stay_listed(from, &args.group)?;
    let committed = join_all(sources.iter().map(Source::finish)).await.into_iter().collect();
    let interrupted = || CommandError::failed("interrupted; the same command continues the copy");
    let mut ended = match copied.and(committed) {
        Ok(()) if interrupt.is_cancelled() && !args.follow => Err(interrupted()),
        Ok(()) => checks::no_retries_wait(from, &args.group, &from.topics).await,
        failed => failed,
    };
    let mut offsets = Vec::new();
    if ended.is_ok() && !args.groups.is_empty() {
        let moving = groups::move_all(topics, &targets, args, log, &mut offsets);
        ended = interrupt.run_until_cancelled(moving).await.unwrap_or_else(|| Err(interrupted()));
    }
    let printed = Report::new(&sources, &targets, offsets, began.elapsed()).print(args.output);
    ended.and(printed)
}

/// Finds each topic at both sides, after `--create` has created what is missing.
async fn find_topics<'a>(
    from: &'a Cluster<'a>,
    to: &'a Cluster<'a>,
    args: &CopyArgs,
) -> Result<Vec<TopicPair<'a>>, CommandError> {
    checks::arguments(from, args)?;
    let originals = from.find_topics().await?;
    if args.create {
        create::missing(&originals, from, to, args).await?;
    }
    let pairs = originals.into_iter().zip(to.find_topics().await?);
    let topics = Vec::from_iter(pairs.map(|(from, to)| TopicPair { from, to }));
    cluster::suggest_brokers(&topics);
    for topic in &topics {
        checks::before_start(topic).await?;
    }
    Ok(topics)
}

async fn start<'a>(
    topics: &'a [TopicPair<'a>],
    args: &'a CopyArgs,
) -> Result<(Vec<Source<'a>>, Vec<Target<'a>>), CommandError> {
    // The targets come first, so that they fix their queues while the routes are known to be complete.
    let mut targets = Vec::new();
    for topic in topics {
        targets.push(Target::start(topic, args).await?);
    }
    members::until_alone(topics[0].from.cluster, &args.group).await?;
    let sources = stream::iter(topics).map(|topic| Source::start(&topic.from, args));
    Ok((sources.buffered(MAX_CONCURRENT).try_collect().await?, targets))
}

/// Copies the topics side by side. A failure of one cancels `stop`, and so ends the others.
async fn copy_all(
    sources: &mut [Source<'_>],
    targets: &mut [Target<'_>],
    stop: &CancellationToken,
    bar: &ProgressBar,
) -> Result<(), CommandError> {
    let copies = sources.iter_mut().zip(targets).map(|(source, target)| async move {
        copy(source, target, stop, bar).await.inspect_err(|_| stop.cancel())
    });
    join_all(copies).await.into_iter().collect()
}

async fn copy(
    source: &mut Source<'_>,
    target: &mut Target<'_>,
    stop: &CancellationToken,
    bar: &ProgressBar,
) -> Result<(), CommandError> {
    while let Some(batch) = stop.run_until_cancelled(source.next(bar)).await.unwrap_or(Ok(None))? {
        target.store(batch, stop, bar).await?;
    }
    Ok(())
}

/// Nothing is in flight by then, so a shutdown only has to notify the brokers.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);
