//! Waiting for one side of a copy to work again.

use std::{fmt::Display, time::Duration};

use indicatif::ProgressBar;
use tokio::time::{Instant, sleep};

use crate::{error::CommandError, output::stderr};

/// Tells the user when an outage begins and ends, and limits its length.
pub(super) struct Outage {
    /// `source` or `target`.
    side: &'static str,
    limit: Duration,
    since: Option<Instant>,
}

impl Outage {
    pub(super) const fn new(side: &'static str, limit: Duration) -> Self {
        Self { side, limit, since: None }
    }

    /// Records a failure, and returns how long the outage has lasted. Fails once that reaches the limit.
    pub(super) fn fail(&mut self, error: impl Display, bar: &ProgressBar) -> Result<Duration, CommandError> {
        let side = self.side;
        let since = self.since.get_or_insert_with(|| {
            bar.suspend(|| stderr::print(&format!("warning: waiting for the {side}: {error}")));
            Instant::now()
        });
        match since.elapsed() {
            lasted if lasted < self.limit => Ok(lasted),
            _ => Err(CommandError::failed(format_args!(
                "the {side} has failed for longer than --max-outage: {error}"
            ))),
        }
    }

    /// Records a failure before the copy has started, and waits until the next attempt is due.
    pub(super) async fn pause(&mut self, error: impl Display) -> Result<(), CommandError> {
        self.fail(error, &ProgressBar::hidden())?;
        sleep(RETRY_INTERVAL.min(self.limit)).await;
        Ok(())
    }

    pub(super) fn end(&mut self, bar: &ProgressBar) {
        if self.since.take().is_some() {
            bar.suspend(|| stderr::print(&format!("the {} works again", self.side)));
        }
    }
}

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
