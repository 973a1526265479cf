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
use rocketmq_client::{CorruptMessage, MessageQueue, Offsets, PullConsumer, PulledMessage};
use rocketmq_transport::ErrorChain;
use tokio::time::timeout;

use super::{
    args::CopyArgs,
    checks::{Topic, failed, unread},
    outage::Outage,
};
use crate::{
    error::CommandError,
    output::{stderr, tally::Tally},
};

pub(super) struct Source<'a> {
    args: &'a CopyArgs,
    consumer: PullConsumer,
    offsets: Offsets,
    /// The queues whose committed offset is not known to be at their end, with that end. `None` with
    /// `--follow`.
    ends: Option<BTreeMap<MessageQueue, i64>>,
    /// Whether the last batch has reached the end of a queue.
    is_check_due: bool,
    /// The first message that cannot be read. The copy stops before it.
    unreadable: Arc<OnceLock<CorruptMessage>>,
    outage: Outage,
    /// Whether the queues keep their ids when they move to other brokers.
    pub(super) is_static: bool,
    /// About how many messages there are to copy. `None` with `--follow`.
    pub(super) expected: Option<u64>,
    pub(super) read: Tally,
}

impl<'a> Source<'a> {
    /// Notes the ends of the queues, and starts to read.
    pub(super) async fn start(topic: &Topic<'_>, args: &'a CopyArgs) -> Result<Self, CommandError> {
        let offsets = topic.offsets.clone();
        let queues = offsets.queues(topic.name).await.map_err(|error| failed(SIDE, error))?;
        let ends =
            offsets.latest(queues.clone()).await.into_complete().map_err(|error| failed(SIDE, error))?;
        let expected = unread(&offsets, &args.group, &ends).await.map_err(|error| failed(SIDE, error))?;
        let unreadable = Arc::new(OnceLock::new());
        let first_unreadable = Arc::clone(&unreadable);
        let builder = topic
            .client
            .pull_consumer(&*args.group, topic.name)
            .start(args.from.into())
            .max_buffered(2 * MAX_BATCH.get())
            .max_body_bytes(MAX_BODY_BYTES)
            .on_unreadable(move |error| drop(first_unreadable.set(error.clone())));
        let read = queues.iter().map(MessageQueue::broker).collect();
        let builder = if args.follow { builder } else { builder.queues(queues) };
        let consumer = builder.build().map_err(|error| CommandError::usage(ErrorChain::new(&error)))?;
        consumer.start().await.map_err(|error| failed(SIDE, error))?;
        Ok(Self {
            args,
            consumer,
            offsets,
            ends: (!args.follow).then(|| ends.into_iter().collect()),
            is_check_due: expected == 0,
            unreadable,
            outage: Outage::new(SIDE, args.max_outage),
            is_static: topic.brokers.iter().any(|broker| broker.static_queues.is_some()),
            expected: (!args.follow).then_some(expected.unsigned_abs()),
            read,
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
        let mut receive = pin!(consumer.receive_batch_within(MAX_BATCH, linger));
        loop {
            if let Some(error) = self.unreadable.get() {
                return Err(failed(SIDE, ErrorChain::new(error)));
            }
            if self.is_at_ends(bar).await? {
                return Ok(None);
            }
            match timeout(CHECK_INTERVAL, &mut receive).await {
                Ok(batch) => return Ok(Some(self.select(batch.map_err(|error| failed(SIDE, error))?))),
                // A queue can end with offsets that have no message, as after a compaction.
                Err(_) => self.is_check_due = true,
            }
        }
    }

    /// Whether the copy is complete. Also reports the outages of the source.
    async fn is_at_ends(&mut self, bar: &ProgressBar) -> Result<bool, CommandError> {
        let mut failure =
            self.consumer.status().brokers.into_iter().find_map(|it| Some(it.error?.to_string()));
        if let Some(ends) = &mut self.ends
            && mem::take(&mut self.is_check_due)
        {
            let commits = self.consumer.commit().await.into_iter().filter_map(|(_, result)| result.err());
            let mut errors = Vec::from_iter(commits);
            for (queue, offset) in
                self.offsets.committed(&self.args.group, Vec::from_iter(ends.keys().cloned())).await
            {
                match offset {
                    Ok(offset) if offset.unwrap_or(0) >= ends[&queue] => {
                        ends.remove(&queue);
                        self.consumer.pause([queue]);
                    }
                    Ok(_) => {}
                    Err(error) => errors.push(error),
                }
            }
            if ends.is_empty() {
                return Ok(true);
            }
            if let Some(error) = errors.iter().find(|error| error.is_permanent()) {
                return Err(failed(SIDE, error));
            }
            failure = failure.or_else(|| errors.first().map(ToString::to_string));
        }
        match failure {
            Some(error) => _ = self.outage.fail(error, bar)?,
            None => self.outage.end(bar),
        }
        Ok(false)
    }

    /// Leaves out the messages that this run must not copy. They get no ack, so the next run reads them.
    fn select(&mut self, mut batch: Vec<PulledMessage>) -> Vec<PulledMessage> {
        if let Some(error) = self.unreadable.get() {
            batch.retain(|message| !may_follow(message, error));
        }
        if let Some(ends) = &self.ends {
            batch.retain(|message| {
                let queue = message.queue();
                let moved = || ends.iter().find(|(it, _)| self.is_static && it.id() == queue.id());
                let end = ends.get_key_value(queue).or_else(moved).map_or(0, |(_, end)| *end);
                self.is_check_due |= message.queue_offset() + 1 >= end;
                message.queue_offset() < end
            });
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
        let is_at_ends = self.ends.as_ref().is_some_and(BTreeMap::is_empty);
        let problem = match (report.skipped, report.uncommitted) {
            (count @ 1.., _) => format!("{count} messages had expired before they could be copied"),
            (_, count @ 1..) if !is_at_ends => {
                format!("the offsets of {count} queues are not committed, so the next run repeats messages")
            }
            _ => return Ok(()),
        };
        Err(failed(SIDE, problem))
    }
}

/// Whether `message` may come after the `unreadable` one in the same queue.
fn may_follow(message: &PulledMessage, unreadable: &CorruptMessage) -> bool {
    message.queue().broker() == unreadable.broker()
        && unreadable.queue_id().is_none_or(|id| id == message.queue().id())
        && unreadable.queue_offset().is_none_or(|offset| offset < message.queue_offset())
}

const SIDE: &str = "source";
/// Enough to give each of many target queues a large request. The consumer also limits a batch to 16 MiB.
const MAX_BATCH: NonZeroUsize = NonZeroUsize::new(8_192).expect("not zero");
/// How long a batch waits for more messages.
const LINGER: Duration = Duration::from_millis(500);
const FOLLOW_LINGER: Duration = Duration::from_millis(100);
/// How often the ends and the brokers are checked while no messages arrive.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest body that a Java producer can compress.
const MAX_BODY_BYTES: usize = i32::MAX as usize;
