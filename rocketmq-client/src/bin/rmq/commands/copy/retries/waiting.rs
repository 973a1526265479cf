//! Copies the retries that wait when the groups move.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, stream};
use rocketmq_client::MessageQueue;
use rocketmq_transport::Excerpt;

use super::{
    arrivals::{Arrivals, RetryOffsets},
    topics::{RetryTopics, SourceQueue},
    transfer::{Selection, Transfer},
};
use crate::{
    commands::copy::{
        args::CopyArgs,
        cluster::{MAX_READERS, TopicPair},
        progress::Lags,
    },
    error::CommandError,
    output::stderr,
};

pub(in crate::commands::copy) struct Retries<'a> {
    pub(super) topics: RetryTopics<'a>,
    pub(super) args: &'a CopyArgs,
}

/// Why retries were not copied, by their queue. `None` stands for queues that could not be found.
pub(super) type Problems = BTreeMap<Option<MessageQueue>, String>;

impl<'a> Retries<'a> {
    /// `readers` are the moved groups that read each of `topics`, and `lags` name their other topics.
    pub(in crate::commands::copy) fn new(
        topics: &'a [TopicPair<'a>],
        readers: &[Vec<&'a str>],
        lags: &'a Lags<'a>,
        args: &'a CopyArgs,
    ) -> Self {
        Self { topics: RetryTopics::new(topics, readers, lags), args }
    }

    /// Whether `topic`, with the namespace, is one of the retry topics.
    pub(in crate::commands::copy) fn include(&self, topic: &str) -> bool {
        self.topics.include(topic)
    }

    /// Copies the retries that wait, and adds them to `count`. Returns the offsets that the groups need at
    /// the target. `known` are queues that the brokers have named, and the name servers may not list yet.
    pub(in crate::commands::copy) async fn copy_all(
        &self,
        known: impl Iterator<Item = &MessageQueue>,
        count: &mut u64,
    ) -> Result<RetryOffsets<'a>, CommandError> {
        let mut problems = Problems::new();
        let queues = self.find(known, &mut problems).await;
        let transfers = self.prepare(queues, &BTreeMap::new(), &mut problems).await;
        let mut arrivals = Arrivals::read(&self.topics, &transfers).await;
        let copy = async |transfer: &Transfer<'a>| {
            let selection = arrivals.copies_for(transfer).map(Selection::Lacking)?;
            Ok(transfer.run(&self.topics, self.args, selection).await)
        };
        let outcomes: Vec<Result<_, String>> =
            stream::iter(&transfers).map(copy).buffered(MAX_READERS).collect().await;
        for (transfer, outcome) in transfers.iter().zip(outcomes) {
            let problem = outcome.map_or_else(Some, |outcome| {
                *count += outcome.count();
                arrivals.expect(&outcome);
                outcome.failure.or(outcome.left_out)
            });
            problems.extend(problem.map(|problem| (Some(transfer.name().clone()), problem)));
        }
        self.accept(&problems, "no group was moved: ")?;
        match arrivals.translate(&self.topics, &transfers).await {
            Ok(offsets) => Ok(offsets),
            // Without an offset, a group reads all of its retry topic, and so misses nothing.
            Err(problem) => self
                .accept(&[(None, problem)].into(), "no group was moved: ")
                .map(|()| RetryOffsets::default()),
        }
    }

    pub(super) async fn find(
        &self,
        known: impl Iterator<Item = &MessageQueue>,
        problems: &mut Problems,
    ) -> Vec<SourceQueue<'a>> {
        let (queues, failure) = self.topics.find_queues(known).await;
        problems
            .extend(failure.map(|error| (None, format!("the retry topics cannot be looked up: {error}"))));
        queues
    }

    /// The transfers for those `queues` that have had messages, and do not end where they were `finished`.
    pub(super) async fn prepare(
        &self,
        queues: Vec<SourceQueue<'a>>,
        finished: &BTreeMap<MessageQueue, i64>,
        problems: &mut Problems,
    ) -> Vec<Transfer<'a>> {
        let prepare = async |queue: SourceQueue<'a>| {
            let name = queue.queue.name().clone();
            let known_end = finished.get(&name).copied().unwrap_or(0);
            (name, Transfer::prepare(queue, known_end).await)
        };
        let mut transfers = Vec::new();
        for (name, prepared) in
            stream::iter(queues).map(prepare).buffered(MAX_READERS).collect::<Vec<_>>().await
        {
            match prepared {
                Ok(transfer) => transfers.extend(transfer),
                Err(error) => {
                    let problem =
                        format!("the retries in {} cannot be counted: {error}", Excerpt::text(&name));
                    problems.insert(Some(name), problem);
                }
            }
        }
        transfers
    }

    /// Fails if there are `problems`, with an error that starts with `prefix`. With `--abandon-retries`, it
    /// only names them.
    pub(super) fn accept(&self, problems: &Problems, prefix: &str) -> Result<(), CommandError> {
        if self.args.abandon_retries {
            problems.values().for_each(|problem| stderr::print(&format!("warning: {problem}")));
            return Ok(());
        }
        let Some(first) = problems.values().next() else { return Ok(()) };
        let more = match problems.len() - 1 {
            0 => String::new(),
            count => format!(", and {count} more queues have retries that were not copied"),
        };
        Err(CommandError::failed(format_args!("{prefix}{first}{more}; --abandon-retries leaves them behind")))
    }
}
