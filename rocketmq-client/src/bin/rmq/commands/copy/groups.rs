//! `--groups`: gives stopped consumer groups their offsets at the target. It only reads at the source.

use std::{collections::BTreeSet, time::Duration};

use indicatif::ProgressBar;
use rocketmq_client::MessageQueue;
use rocketmq_transport::Excerpt;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    args::CopyArgs,
    checks::{no_retries_wait, unread},
    cluster::{Side, Topic, TopicPair},
    members,
    readers::{self, TargetReader},
    target::Target,
    translation::{Committed, translate},
};
use crate::{
    error::CommandError,
    output::{log::StderrLog, progress, stderr},
};

/// A group's offset in a queue of the target.
#[derive(Serialize)]
pub(super) struct GroupOffset {
    pub(super) group: String,
    pub(super) topic: String,
    pub(super) broker: String,
    pub(super) queue_id: u32,
    /// The translated offset.
    pub(super) offset: i64,
    /// The messages from `offset` to the end of the queue.
    pub(super) waiting: i64,
    /// The offset that the target already had, and still has. `None` if `offset` was set.
    pub(super) existing: Option<i64>,
}

/// A group that reads a topic of the source, and how far it has come.
struct Reader<'a> {
    group: &'a str,
    committed: Committed,
    /// The messages that it has not consumed, and that the copy has passed.
    waiting: i64,
}

/// Moves the groups, and adds each offset to `done` that the target has confirmed or already had. `targets`
/// have the order of `topics`.
pub(super) async fn move_all(
    topics: &[TopicPair<'_>],
    targets: &[Target<'_>],
    args: &CopyArgs,
    log: StderrLog,
    done: &mut Vec<GroupOffset>,
) -> Result<(), CommandError> {
    let mut readers = Vec::from_iter(topics.iter().map(|_| Vec::new()));
    for group in BTreeSet::from_iter(&args.groups) {
        let read = read_group(topics, group, args).await.map_err(|error| match error {
            CommandError::Failed(reason) => {
                CommandError::failed(format_args!("no group was moved, because of {group}: {reason}"))
            }
            error => error,
        })?;
        readers.iter_mut().zip(read).for_each(|(of_topic, reader)| of_topic.extend(reader));
    }
    stderr::print(
        "note: retries that are not due yet, and messages that POP still holds, cannot be seen. They stay at \
         the source",
    );
    let mut plans = Vec::new();
    for ((topic, target), readers) in
        topics.iter().zip(targets).zip(&readers).filter(|(_, it)| !it.is_empty())
    {
        plans.push((topic, ends(&topic.to, target).await?, readers));
    }
    let total = plans.iter().flat_map(|(_, ends, _)| ends).map(|(_, end)| end.unsigned_abs()).sum();
    let bar = progress::bar(Some(total), log);
    let translating = async {
        let mut translated = Vec::new();
        for (topic, ends, readers) in &plans {
            let offsets = translate_topic(topic, ends, readers, &bar).await?;
            translated
                .extend(readers.iter().zip(offsets).map(|(reader, offsets)| (topic, ends, reader, offsets)));
        }
        Ok::<_, CommandError>(translated)
    };
    let translated = translating.await;
    bar.finish_and_clear();
    let translated = translated?;
    if !args.abandon_missing {
        for (topic, ends, reader, offsets) in &translated {
            has_backlog(topic.from.name, reader, ends, offsets)?;
        }
    }
    for (topic, ends, reader, offsets) in &translated {
        commit(&topic.to, reader.group, ends, offsets, done).await?;
    }
    none_differs(done)
}

/// Checks that `group` can be moved. Returns its progress in each of `topics`, or `None` if it does not read
/// that one.
async fn read_group<'a>(
    topics: &[TopicPair<'_>],
    group: &'a str,
    args: &CopyArgs,
) -> Result<Vec<Option<Reader<'a>>>, CommandError> {
    let (source, target) = (topics[0].from.cluster, topics[0].to.cluster);
    for cluster in [source, target] {
        if let Some(member) = members::list(cluster, group).await.first() {
            return Err(cluster.failed(format_args!("it has a running member, {}", Excerpt::name(member))));
        }
    }
    let mut readers = Vec::new();
    let mut names = Vec::new();
    for TopicPair { from, .. } in topics {
        let reader = read_topic(from, group, &args.group).await?;
        names.extend(reader.is_some().then(|| from.name.to_owned()));
        readers.push(reader);
    }
    if names.is_empty() {
        return Err(source.failed("it has offsets in none of the topics"));
    }
    if !args.abandon_retries {
        no_retries_wait(source, group, &names).await.map_err(|error| match error {
            CommandError::Failed(reason) => {
                CommandError::Failed(reason + "; --abandon-retries leaves them behind")
            }
            error => error,
        })?;
    }
    Ok(readers)
}

async fn read_topic<'a>(
    topic: &Topic<'_>,
    group: &'a str,
    copy_group: &str,
) -> Result<Option<Reader<'a>>, CommandError> {
    let offsets = &topic.cluster.offsets;
    let committed = offsets.committed(group, topic.queues.clone()).await.into_complete();
    let committed = committed.map_err(|error| Side::Source.failed(error))?.into_iter();
    let committed: Committed =
        committed.filter_map(|(queue, it)| Some((topic.stable_name(&queue), it?))).collect();
    if committed.is_empty() {
        return Ok(None);
    }
    let ends = offsets.latest(topic.queues.clone()).await.into_complete();
    let ends = ends.map_err(|error| Side::Source.failed(error))?;
    let unread =
        async |group: &str| unread(offsets, group, &ends).await.map_err(|error| Side::Source.failed(error));
    // What has arrived since the copy began is left for a later run.
    let waiting = unread(group).await? - unread(copy_group).await?;
    Ok(Some(Reader { group, committed, waiting }))
}

/// The ends of the target's queues, once they include this run's copies. A broker adds a message to its queue
/// only after it has confirmed it.
async fn ends(topic: &Topic<'_>, target: &Target<'_>) -> Result<Vec<(MessageQueue, i64)>, CommandError> {
    if topic.brokers.iter().any(|it| !it.is_readable || it.read_queues < it.write_queues) {
        return Err(
            Side::Target.failed(format_args!("{} has queues that are closed for reading", topic.name))
        );
    }
    let began = Instant::now();
    loop {
        let ends = topic.cluster.offsets.latest(topic.queues.clone()).await.into_complete();
        let ends = ends.map_err(|error| Side::Target.failed(error))?;
        match ends.iter().find(|(queue, end)| target.ends.get(queue) > Some(end)) {
            None => return Ok(ends),
            Some((queue, _)) if began.elapsed() > topic.cluster.timeout => {
                let queue = Excerpt::text(queue);
                return Err(Side::Target.failed(format_args!("{queue} does not show the last copies yet")));
            }
            Some(_) => sleep(INDEX_INTERVAL).await,
        }
    }
}

/// For each of `readers`, its offsets in the queues of `ends`.
async fn translate_topic(
    TopicPair { from, to }: &TopicPair<'_>,
    ends: &[(MessageQueue, i64)],
    readers: &[Reader<'_>],
    bar: &ProgressBar,
) -> Result<Vec<Vec<i64>>, CommandError> {
    let groups = Vec::from_iter(readers.iter().map(|reader| &reader.committed));
    let mut originals = readers::originals(from);
    let mut translated = vec![Vec::new(); groups.len()];
    for (queue, end) in ends {
        let bar_end = bar.position().saturating_add(end.unsigned_abs());
        let range = [(queue.clone(), 0..*end)];
        let mut reader = TargetReader::new(&to.cluster.admin, &range, bar);
        let offsets = translate(&mut originals, &mut reader, *end, &groups).await.map_err(|error| {
            CommandError::failed(format_args!(
                "the offsets in {} cannot be translated: {error}",
                Excerpt::text(queue)
            ))
        })?;
        translated.iter_mut().zip(offsets).for_each(|(of_group, offset)| of_group.push(offset));
        bar.set_position(bar_end);
    }
    Ok(translated)
}

/// Fails if fewer messages follow the group's `offsets` at the target than it has not consumed at the source.
fn has_backlog(
    topic: &str,
    reader: &Reader<'_>,
    ends: &[(MessageQueue, i64)],
    offsets: &[i64],
) -> Result<(), CommandError> {
    let Reader { group, waiting, .. } = reader;
    let copies: i64 = ends.iter().zip(offsets).map(|((_, end), offset)| end - offset).sum();
    if copies >= *waiting {
        return Ok(());
    }
    Err(CommandError::failed(format_args!(
        "no group was moved: {waiting} messages of {topic} wait for {group} at the source, but only {copies} at \
         the target. The copy's group has started after them or copied them elsewhere, or the target has deleted \
         them. Copy again with a new --group, or pass --abandon-missing"
    )))
}

/// Commits those `offsets` that `group` lacks. Each queue needs one, even an empty one: without it, Java's
/// consumers may start at the end.
async fn commit(
    topic: &Topic<'_>,
    group: &str,
    ends: &[(MessageQueue, i64)],
    offsets: &[i64],
    done: &mut Vec<GroupOffset>,
) -> Result<(), CommandError> {
    let handle = &topic.cluster.offsets;
    let existing = handle.committed(group, topic.queues.clone()).await.into_complete();
    let existing = existing.map_err(|error| Side::Target.failed(error))?;
    let queues = || ends.iter().zip(offsets).zip(existing.iter().map(|(_, it)| *it));
    let missing = queues().filter(|(_, existing)| existing.is_none());
    let results =
        handle.commit(group, Vec::from_iter(missing.map(|(((queue, _), it), _)| (queue.clone(), *it)))).await;
    let failed =
        BTreeSet::from_iter(results.iter().filter(|(_, it)| it.is_err()).map(|(queue, _)| queue.clone()));
    for (((queue, end), &offset), existing) in queues().filter(|(((queue, _), _), _)| !failed.contains(queue))
    {
        done.push(GroupOffset {
            group: group.to_owned(),
            topic: topic.name.to_owned(),
            broker: queue.broker().to_owned(),
            queue_id: queue.id(),
            offset,
            waiting: end - offset,
            existing,
        });
    }
    results.into_complete().map(drop).map_err(|error| {
        Side::Target.failed(format_args!(
            "the offsets of {group} cannot be set (--create creates a missing group): {error}"
        ))
    })
}

fn none_differs(offsets: &[GroupOffset]) -> Result<(), CommandError> {
    let mut differing =
        offsets.iter().filter_map(|it| Some((it, it.existing.filter(|other| *other != it.offset)?)));
    let Some((GroupOffset { group, topic, broker, queue_id, offset, .. }, existing)) = differing.next()
    else {
        return Ok(());
    };
    Err(CommandError::failed(format_args!(
        "the target already has other offsets in {} queues, and keeps them: {group} has {existing} instead of \
         {offset} in {topic}@{}:{queue_id}. If they are wrong, change them with `rmq group reset`",
        1 + differing.count(),
        Excerpt::name(broker)
    )))
}

const INDEX_INTERVAL: Duration = Duration::from_millis(50);
