//! The limit on concurrent handlers. Each `run` call starts with its own limit, and `set_concurrency`
//! overrides the limits of all calls, from any thread.

use std::{
    future::poll_fn,
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    task::{Context, Poll},
};

use futures_util::task::AtomicWaker;

use crate::runtime::sync::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Concurrency {
    /// The value of `set_concurrency`, or zero if it was never called.
    limit: AtomicUsize,
    runs: Mutex<Vec<Arc<RunEntry>>>,
}

#[derive(Debug)]
struct RunEntry {
    /// The `concurrency` argument of the run.
    initial: NonZeroUsize,
    /// Woken by a change of the limit. Unlike the waiter of a `Notify`, it is not removed after each message.
    waker: AtomicWaker,
}

/// The limit of one run. Dropping it unregisters the run.
pub(super) struct RunLimit<'a> {
    concurrency: &'a Concurrency,
    run: Arc<RunEntry>,
}

impl Concurrency {
    pub(crate) fn set(&self, limit: NonZeroUsize) {
        if self.limit.swap(limit.get(), SeqCst) != limit.get() {
            // No waker is called under the lock.
            let runs = self.runs.lock().clone();
            runs.iter().for_each(|run| run.waker.wake());
        }
    }

    pub(super) fn add_run(&self, initial: NonZeroUsize) -> RunLimit<'_> {
        let run = Arc::new(RunEntry { initial, waker: AtomicWaker::new() });
        self.runs.lock().push(Arc::clone(&run));
        RunLimit { concurrency: self, run }
    }

    /// Returns the sum of the limits of all runs.
    pub(crate) fn of_all_runs(&self) -> usize {
        self.runs.lock().iter().map(|run| self.of_run(run)).fold(0, usize::saturating_add)
    }

    fn of_run(&self, run: &RunEntry) -> usize {
        NonZeroUsize::new(self.limit.load(SeqCst)).unwrap_or(run.initial).get()
    }
}

impl RunLimit<'_> {
    pub(super) fn get(&self) -> usize {
        self.concurrency.of_run(&self.run)
    }

    /// Drives `poll` while the limit equals `seen`. Returns `None` if the limit changes.
    pub(super) fn while_at<T>(
        &self,
        seen: usize,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> impl Future<Output = Option<T>> {
        poll_fn(move |cx| {
            if self.get() != seen {
                return Poll::Ready(None);
            }
            if let Poll::Ready(output) = poll(cx) {
                return Poll::Ready(Some(output));
            }
            self.run.waker.register(cx.waker());
            // Check again, because a change just before the registration did not wake this task.
            if self.get() == seen { Poll::Pending } else { Poll::Ready(None) }
        })
    }
}

impl Drop for RunLimit<'_> {
    fn drop(&mut self) {
        self.concurrency.runs.lock().retain(|run| !Arc::ptr_eq(run, &self.run));
    }
}
