//! The tasks of the handlers in progress.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::{task::JoinSet, time::Instant};
use tokio_util::task::task_tracker::TaskTrackerToken;

/// The tasks of one run, and whether the next handler is worth one. Its drop stops them.
pub(crate) struct HandlerTasks {
    /// Each returns whether its handler was quick.
    tasks: JoinSet<bool>,
    /// The number of handlers in a row that have succeeded in one short poll.
    quick: u32,
}

/// When a future gets its first poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    AtOnce,
    InTask,
}

impl HandlerTasks {
    pub(crate) fn new() -> Self {
        Self { tasks: JoinSet::new(), quick: 0 }
    }

    /// Waits until fewer than `limit` futures are in progress. Otherwise their ends wake nobody.
    pub(crate) async fn fewer_than(&mut self, limit: usize) {
        while !self.tasks.is_empty() {
            let ended = if self.tasks.len() >= limit {
                self.tasks.join_next().await
            } else {
                self.tasks.try_join_next()
            };
            let Some(was_quick) = ended else { return };
            self.count(was_quick.unwrap_or(false));
        }
    }

    pub(crate) const fn next_start(&self) -> Start {
        if self.quick >= QUICK_SERIES { Start::AtOnce } else { Start::InTask }
    }

    /// Runs the `first_poll` of a handler that starts at once, and tells whether it was quick.
    #[inline]
    pub(crate) fn sampled<T>(&self, first_poll: impl FnOnce() -> T) -> (T, bool) {
        // A sample is enough to notice slow ones, and the clock costs as much as a quick one.
        let began = self.quick.is_multiple_of(SAMPLE).then(Instant::now);
        (first_poll(), began.is_none_or(is_quick))
    }

    /// Runs `handler`, which returns whether it was quick. The token is dropped after it, also if it is stopped.
    pub(crate) fn spawn(
        &mut self,
        admitted: TaskTrackerToken,
        handler: impl Future<Output = bool> + Send + 'static,
    ) {
        self.tasks.spawn(handler.inspect(move |_| drop(admitted)));
    }

    pub(crate) const fn count(&mut self, was_quick: bool) {
        self.quick = if was_quick { self.quick.wrapping_add(1) } else { 0 };
    }
}

/// Whether a poll that `began` then and has just ended was quick. Its ack must not count: that may wake other threads.
pub(crate) fn is_quick(began: Instant) -> bool {
    began.elapsed() < QUICK
}

/// About the time that it takes to wake another thread.
const QUICK: Duration = Duration::from_micros(20);
const QUICK_SERIES: u32 = 64;
const SAMPLE: u32 = 8;
