//! Reads the topic that is copied.

use std::{
    collections::BTreeMap,
    mem,
    num::NonZeroUsize,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use indicatif::ProgressBar;
use rocketmq_client::{
    CorruptMessage, MessageQueue, OffsetError, PullConsumer, PulledMessage, cli_bridge::keep_stored_bodies,
};
use rocketmq_transport::{ErrorChain, Excerpt};
use tokio::time::{Instant, timeout};

use super::{args::CopyArgs, checks::unread, cluster::Topic, outage::Outage};
use crate::{
    error::CommandError,
    output::{stderr, tally::Tally},
};

pub(super) struct Source<'a> {
    args: &'a CopyArgs,
    topic: &'a Topic<'a>,
    consumer: PullConsumer,
    max_batch: NonZeroUsize,
    /// The queues whose committed offset is not known to be at their end. `None` with `--follow`.
    remaining: Option<BTreeMap<MessageQueue, Remainder>>,
    /// Whether the last batch has reached the end of a queue.
    is_check_due: bool,
    /// Since when the remaining queues have neither had a message nor a commit.
    stalled_since: Option<Instant>,
    /// The first message that cannot be read. The copy stops before it.
    unreadable: Arc<OnceLock<CorruptMessage>>,
    outage: Outage,
    /// About how many messages there are to copy. `None` with `--follow`.
    pub(super) expected: Option<u64>,
    pub(super) read: Tally,
}

/// The progress in a queue.
struct Remainder {
    /// The queue's end at the start of the run.
    end: i64,
    /// The highest offset that the broker has reported for the group.
    committed: i64,
}

impl<'a> Source<'a> {
    /// Notes the ends of the queues, and starts to read.
    pub(super) async fn start(topic: &'a Topic<'a>, args: &'a CopyArgs) -> Result<Self, CommandError> {
        let cluster = topic.cluster;
        let ends = ends(topic).await?;
        let expected =
            unread(&cluster.offsets, &args.group, &ends).await.map_err(|error| cluster.failed(error))?;
        let unreadable = Arc::new(OnceLock::new());
        let first_unreadable = Arc::clone(&unreadable);
        let shares = cluster.topics.len().min(MAX_SHARES);
        let max_batch = NonZeroUsize::new(MAX_BATCH / shares).expect("there are only a few shares");
        let builder = cluster
            .client
            .pull_consumer(&*args.group, topic.name)
            .start(args.from.into())
            .max_buffered(2 * max_batch.get())
            .max_buffered_bytes(MAX_BATCH_BYTES / shares)
            .max_body_bytes(MAX_BODY_BYTES)
            .on_unreadable(move |error| drop(first_unreadable.set(error.clone())));
        let builder = if args.follow { builder } else { builder.queues(topic.queues.clone()) };
        let consumer = keep_stored_bodies(builder)
            .build()
            .map_err(|error| CommandError::usage(ErrorChain::new(&error)))?;
        consumer.start().await.map_err(|error| cluster.failed(error))?;
        let remainder = |(queue, end)| (queue, Remainder { end, committed: 0 });
        Ok(Self {
            args,
            topic,
            consumer,
            max_batch,
            remaining: (!args.follow).then(|| ends.into_iter().map(remainder).collect()),
            is_check_due: expected == 0,
            stalled_since: None,
            unreadable,
            outage: cluster.outage(),
            expected: (!args.follow).then_some(expected.unsigned_abs()),
            read: topic.queues.iter().map(MessageQueue::broker).collect(),
        })
    }

    /// The next messages, those of each queue in their order. `None` once the group has committed all ends.
    /// The previous batch must be acked.
    pub(super) async fn next(
        &mut self,
        bar: &ProgressBar,
    ) -> Result<Option<Vec<PulledMessage>>, CommandError> {
        let consumer = self.consumer.clone();
        let linger = if self.args.follow { FOLLOW_LINGER } else { LINGER };
        let mut receive = pin!(consumer.receive_batch_within(self.max_batch, linger));
        loop {
            if let Some(error) = self.unreadable.get() {
                return Err(self.topic.cluster.failed(ErrorChain::new(error)));
            }
            if self.is_at_ends(bar).await? {
                return Ok(None);
            }
            match timeout(CHECK_INTERVAL, &mut receive).await {
                Ok(batch) => {
                    return Ok(Some(self.select(batch.map_err(|error| self.topic.cluster.failed(error))?)));
                }
                // A queue can end with offsets that have no message, as after a compaction.
                Err(_) => self.is_check_due = true,
            }
        }
    }

    /// Whether the copy is complete. Also reports the outages of the source.
    async fn is_at_ends(&mut self, bar: &ProgressBar) -> Result<bool, CommandError> {
        let mut failure =
            self.consumer.status().brokers.into_iter().find_map(|it| Some(it.error?.to_string()));
        if mem::take(&mut self.is_check_due) {
            let errors = self.check_commits().await;
            if self.remaining.as_ref().is_some_and(BTreeMap::is_empty) {
                return Ok(true);
            }
            if let Some(error) = errors.iter().find(|error| error.is_permanent()) {
                return Err(self.topic.cluster.failed(error));
            }
            failure = failure.or_else(|| errors.first().map(ToString::to_string));
        }
        match failure.or_else(|| self.stall()) {
            Some(error) => _ = self.outage.fail(error, bar)?,
            None => self.outage.end(bar),
        }
        Ok(false)
    }

    /// Commits, and removes the remaining queues whose broker has their end as the group's offset.
    async fn check_commits(&mut self) -> Vec<OffsetError> {
        let Some(remaining) = &mut self.remaining else { return Vec::new() };
        let (offsets, group) = (&self.topic.cluster.offsets, &self.args.group);
        let commits = self.consumer.commit().await.into_iter().filter_map(|(_, result)| result.err());
        let mut errors = Vec::from_iter(commits);
        for (queue, offset) in offsets.committed(group, Vec::from_iter(remaining.keys().cloned())).await {
            let Some(left) = remaining.get_mut(&queue) else { continue };
            let offset = match offset {
                Ok(offset) => offset.unwrap_or(0),
                Err(error) => {
                    errors.push(error);
                    continue;
                }
            };
            if offset > left.committed {
                (left.committed, self.stalled_since) = (offset, None);
            }
            if offset >= left.end {
                remaining.remove(&queue);
                self.consumer.pause([queue]);
            }
        }
        errors
    }

    /// Describes a wait for an end that does not come closer, as in a queue that has lost its last messages.
    fn stall(&mut self) -> Option<String> {
        let (queue, Remainder { end, committed, .. }) = self.remaining.as_ref()?.first_key_value()?;
        let lasted = self.stalled_since.get_or_insert_with(Instant::now).elapsed();
        (lasted > self.args.client.timeout().saturating_add(CHECK_INTERVAL)).then(|| {
            format!("the group stays at offset {committed} of {}, which ended at {end}", Excerpt::text(queue))
        })
    }

    /// Leaves out the messages that this run must not copy. They get no ack, so the next run reads them.
    fn select(&mut self, mut batch: Vec<PulledMessage>) -> Vec<PulledMessage> {
        if let Some(error) = self.unreadable.get() {
            batch.retain(|message| !may_follow(message, error));
        }
        if let Some(remaining) = &self.remaining {
            let is_static = self.topic.is_static();
            batch.retain(|message| {
                let queue = message.queue();
                let moved = || remaining.iter().find(|(it, _)| is_static && it.id() == queue.id());
                let end = remaining.get_key_value(queue).or_else(moved).map_or(0, |(_, left)| left.end);
                self.is_check_due |= message.queue_offset() + 1 >= end;
                message.queue_offset() < end
            });
        }
        if !batch.is_empty() {
            self.stalled_since = None;
        }
        batch.iter().for_each(|message| self.read.add(message.queue().broker()));
        batch
    }

    /// Commits what was acked. Fails if that is not confirmed, or if messages were lost at the source.
    pub(super) async fn finish(&self) -> Result<(), CommandError> {
        let report = self.consumer.shutdown(self.args.client.timeout()).await;
        if report.truncated > 0 {
            stderr::print("warning: a broker of the source has lost its newest messages, as in a failover");
        }
        let is_at_ends = self.remaining.as_ref().is_some_and(BTreeMap::is_empty);
        let topic = self.topic.name;
        let problem = match (report.skipped, report.uncommitted) {
            (count @ 1.., _) => {
                format!("{count} messages of {topic} had expired before they could be copied")
            }
            (_, count @ 1..) if !is_at_ends => {
                format!(
                    "the offsets of {count} queues of {topic} are not committed, so the next run repeats messages"
                )
            }
            _ => return Ok(()),
        };
        Err(self.topic.cluster.failed(problem))
    }
}

/// The ends of the queues. Waits for an expected broker that has failed but is still listed.
async fn ends(topic: &Topic<'_>) -> Result<Vec<(MessageQueue, i64)>, CommandError> {
    let cluster = topic.cluster;
    let mut outage = cluster.outage();
    loop {
        let ends = cluster.offsets.latest(topic.queues.clone()).await;
        let is_permanent = ends.iter().any(|(_, end)| end.is_err_and(OffsetError::is_permanent));
        match ends.into_complete() {
            Ok(ends) => return Ok(ends),
            Err(error) if is_permanent || cluster.expected.is_empty() => return Err(cluster.failed(error)),
            Err(error) => outage.pause(error).await?,
        }
    }
}

/// Whether `message` may come after the `unreadable` one in the same queue.
fn may_follow(message: &PulledMessage, unreadable: &CorruptMessage) -> bool {
    message.queue().broker() == unreadable.broker()
        && unreadable.queue_id().is_none_or(|id| id == message.queue().id())
        && unreadable.queue_offset().is_none_or(|offset| offset < message.queue_offset())
}

/// Enough to give each of many target queues a large request.
const MAX_BATCH: usize = 8_192;
const MAX_BATCH_BYTES: usize = 16 << 20;
/// Several topics divide the limits of a batch, into at most this many shares so that requests stay large.
const MAX_SHARES: usize = 4;
/// How long a batch waits for more messages.
const LINGER: Duration = Duration::from_millis(500);
const FOLLOW_LINGER: Duration = Duration::from_millis(100);
/// How often the ends and the brokers are checked while no messages arrive.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest body that a Java producer can compress.
const MAX_BODY_BYTES: usize = i32::MAX as usize;
