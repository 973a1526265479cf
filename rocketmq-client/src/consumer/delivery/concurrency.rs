//! How many handlers a consumer may run: as many as each run was started with, or as the application has set since.

use std::{
    future::poll_fn,
    num::NonZeroUsize,
    pin::{Pin, pin},
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    task::Poll,
};

use tokio::sync::Notify;

use crate::runtime::sync::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Concurrency {
    /// Zero until it is set.
    limit: AtomicUsize,
    changed: Notify,
    /// The number with which each current run was started.
    runs: Mutex<Vec<NonZeroUsize>>,
}

/// Counts a run until it is dropped.
pub(super) struct RunLimit<'a> {
    concurrency: &'a Concurrency,
    /// The number that the run was started with.
    pub(super) initial: NonZeroUsize,
}

impl Drop for RunLimit<'_> {
    fn drop(&mut self) {
        let mut runs = self.concurrency.runs.lock();
        if let Some(index) = runs.iter().position(|initial| *initial == self.initial) {
            runs.swap_remove(index);
        }
    }
}

impl Concurrency {
    /// `None` while each run has the number that it was started with.
    pub(crate) fn get(&self) -> Option<NonZeroUsize> {
        NonZeroUsize::new(self.limit.load(SeqCst))
    }

    pub(crate) fn set(&self, limit: NonZeroUsize) {
        if self.limit.swap(limit.get(), SeqCst) != limit.get() {
            self.changed.notify_waiters();
        }
    }

    pub(super) fn add_run(&self, initial: NonZeroUsize) -> RunLimit<'_> {
        self.runs.lock().push(initial);
        RunLimit { concurrency: self, initial }
    }

    /// How many handlers may run in all.
    pub(crate) fn of_all_runs(&self) -> usize {
        let limit = self.get();
        self.runs.lock().iter().map(|initial| limit.unwrap_or(*initial).get()).fold(0, usize::saturating_add)
    }

    /// Waits for `future` as long as the limit is the one that the caller has `seen`. Returns `None` after a change.
    pub(super) async fn while_at<F: Future>(
        &self,
        seen: Option<NonZeroUsize>,
        mut future: Pin<&mut F>,
    ) -> Option<F::Output> {
        let mut changed = pin!(self.changed.notified());
        poll_fn(|cx| {
            if self.get() != seen {
                return Poll::Ready(None);
            }
            match future.as_mut().poll(cx) {
                Poll::Ready(output) => Poll::Ready(Some(output)),
                Poll::Pending => changed.as_mut().poll(cx).map(|()| None),
            }
        })
        .await
    }
}
