//! Copies the retries that come due after the groups have moved.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt as _, stream};
use indicatif::ProgressBar;
use rocketmq_client::MessageQueue;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    Problems, Retries,
    transfer::{Selection, Transfer},
};
use crate::{commands::copy::cluster::MAX_READERS, error::CommandError, output::stderr};

/// What the passes over the retry queues have done so far.
#[derive(Default)]
struct Progress {
    /// The ends of the queues that need no work until they grow.
    finished: BTreeMap<MessageQueue, i64>,
    /// The number of copies.
    count: u64,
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
            reported = self.copy(self.find_work(&progress).await, &mut progress).await;
        }
        *count += progress.count;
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
        let outcomes = stream::iter(&transfers).map(|it| it.run(&self.topics, self.args, Selection::New));
        for (transfer, outcome) in
            transfers.iter().zip(outcomes.buffered(MAX_READERS).collect::<Vec<_>>().await)
        {
            progress.count += outcome.count();
            outcome.left_out.inspect(|problem| stderr::print(&format!("warning: {problem}")));
            match outcome.failure {
                Some(problem) => _ = problems.insert(Some(transfer.name().clone()), problem),
                None => _ = progress.finished.insert(transfer.name().clone(), transfer.end),
            }
        }
        problems
    }
}

/// The pause between two searches for new retries grows with the number of queues, to limit their load.
const MIN_PAUSE: Duration = Duration::from_secs(2);
const TIME_PER_QUEUE: Duration = Duration::from_millis(10);
