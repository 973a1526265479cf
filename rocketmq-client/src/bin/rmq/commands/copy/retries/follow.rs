//! Copies the retries that come due after the groups have moved.

use std::{collections::BTreeMap, mem, time::Duration};

use futures_util::{StreamExt as _, stream};
use indicatif::ProgressBar;
use rocketmq_client::MessageQueue;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    arrivals::Arrivals,
    transfer::{OriginalKey, Outcome, Selection, Transfer},
    waiting::{Problems, Retries},
};
use crate::{commands::copy::cluster::MAX_READERS, error::CommandError, output::stderr};

/// What the passes over the retry queues have done so far.
#[derive(Default)]
struct Progress {
    /// The ends of the queues that need no work until they grow.
    finished: BTreeMap<MessageQueue, i64>,
    /// The queues with retries for which this run has no place.
    left_out: Problems,
    /// The originals of the copies that this run has stored.
    copied: Vec<OriginalKey>,
}

/// The work that one pass has found.
struct Pass<'a> {
    transfers: Vec<Transfer<'a>>,
    problems: Problems,
    /// The time until the next pass.
    pause: Duration,
}

impl<'a> Retries<'a> {
    /// Copies the retries that come due, and adds them to `count`, until `stop` is cancelled. A failure is
    /// reported and tried again, so that it does not hold up the topics.
    ///
    /// If `interrupt` has caused the stop, a last pass copies all that are due, and fails if one is left.
    pub(in crate::commands::copy) async fn follow(
        &self,
        stop: &CancellationToken,
        interrupt: &CancellationToken,
        bar: &ProgressBar,
        count: &mut u64,
    ) -> Result<(), CommandError> {
        let print = |line: &str| bar.suspend(|| stderr::print(line));
        let mut progress = Progress::default();
        let mut reported = Problems::new();
        while let Some(pass) = stop.run_until_cancelled(self.find_work(&progress)).await {
            let pause = pass.pause;
            let problems = self.copy(pass, &mut progress).await;
            for (_, problem) in problems.iter().filter(|(queue, _)| !reported.contains_key(queue)) {
                print(&format!("warning: {problem}"));
            }
            reported = problems;
            stop.run_until_cancelled(sleep(pause)).await;
        }
        if interrupt.is_cancelled() {
            print("note: copying the retries that are due; a second Ctrl-C exits immediately");
            // Another run may have copied those that were left out, so their queues are checked again.
            for queue in mem::take(&mut progress.left_out).into_keys().flatten() {
                progress.finished.remove(&queue);
            }
            reported = self.copy(self.find_work(&progress).await, &mut progress).await;
        }
        *count += progress.copied.len() as u64;
        self.accept(&reported, "")
    }

    async fn find_work(&self, progress: &Progress) -> Pass<'a> {
        let mut problems = Problems::new();
        let queues = self.find([].iter(), &mut problems).await;
        let pause = TIME_PER_QUEUE.saturating_mul(queues.len().try_into().unwrap_or(u32::MAX)).max(MIN_PAUSE);
        let transfers = self.prepare(queues, &progress.finished, &mut problems).await;
        Pass { transfers, problems, pause }
    }

    /// Does the work of `pass`, and returns why retries were not copied.
    async fn copy(&self, pass: Pass<'a>, progress: &mut Progress) -> Problems {
        let Pass { transfers, mut problems, .. } = pass;
        // In a queue that this run has not finished yet, the copy's group may have passed retries for which
        // an earlier run had no place. So only the target can tell which ones it lacks.
        let (known, unknown): (Vec<_>, Vec<_>) =
            transfers.into_iter().partition(|it| progress.finished.contains_key(it.name()));
        let mut arrivals = Arrivals::read(&self.topics, &unknown).await;
        if !unknown.is_empty() {
            arrivals.assume(&progress.copied);
        }
        let lacking = unknown.iter().map(|it| (it, arrivals.copies_for(it).map(Selection::Lacking)));
        let work = known.iter().map(|it| (it, Ok(Selection::New))).chain(lacking);
        let mut outcomes = stream::iter(work)
            .map(|(transfer, selection)| async move {
                let outcome = match selection {
                    Ok(selection) => transfer.run(&self.topics, self.args, selection).await,
                    Err(problem) => Outcome { failure: Some(problem), ..Outcome::default() },
                };
                (transfer, outcome)
            })
            .buffer_unordered(MAX_READERS);
        while let Some((transfer, outcome)) = outcomes.next().await {
            progress.copied.extend(outcome.originals);
            progress.left_out.extend(outcome.left_out.map(|it| (Some(transfer.name().clone()), it)));
            match outcome.failure {
                Some(problem) => _ = problems.insert(Some(transfer.name().clone()), problem),
                None => _ = progress.finished.insert(transfer.name().clone(), transfer.end),
            }
        }
        progress.left_out.clone().into_iter().chain(problems).collect()
    }
}

/// The pause between two searches for new retries grows with the number of queues, to limit their load.
const MIN_PAUSE: Duration = Duration::from_secs(2);
const TIME_PER_QUEUE: Duration = Duration::from_millis(10);
