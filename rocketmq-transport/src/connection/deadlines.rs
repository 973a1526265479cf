//! The one place that ends requests in time: at their deadline, or at their start-by instant if they have not started.
//!
//! Callers in the runtime of the connection share one timer, driven by the connection, so that a request answered in time sets none.
//! A caller in another runtime has a [`CallerTimer`], since its runtime may run while the connection's does not.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
};

use tokio::{
    runtime,
    sync::Notify,
    time::{Instant, Sleep, sleep_until},
};

use super::deadline_queue::DeadlineQueue;
use crate::{
    core::{
        request::{Cancellation, RequestRecord, Terms},
        sync::Mutex,
    },
    runtime::tasks::current_runtime,
};

/// The limits of the requests of one connection.
#[derive(Debug)]
pub(crate) struct Deadlines {
    /// The runtime of the connection's tasks; `None` if there are none.
    runtime: Option<runtime::Id>,
    queue: Mutex<DeadlineQueue<Weak<RequestRecord>>>,
    /// Notified of a limit before the one that [`run`](Self::run) waits for.
    earlier: Notify,
}

/// The timer of a caller outside the connection's runtime.
#[derive(Debug)]
pub(crate) struct CallerTimer(Option<Pin<Box<Sleep>>>);

impl Deadlines {
    /// For a connection whose tasks run in the current runtime.
    pub(crate) fn new() -> Self {
        Self { runtime: current_runtime(), queue: Mutex::default(), earlier: Notify::new() }
    }

    /// Whether the connection's tasks run in `runtime`.
    pub(crate) fn run_in(&self, runtime: Option<runtime::Id>) -> bool {
        self.runtime == runtime
    }

    /// Has `record` ended at its limits: by [`run`](Self::run), or by the caller if a timer is returned.
    #[inline]
    pub(crate) fn add(&self, record: &Arc<RequestRecord>) -> Option<CallerTimer> {
        let limit = record.terms.start_limit()?;
        if self.runtime.is_none() || current_runtime() != self.runtime {
            return Some(CallerTimer(Some(Box::pin(sleep_until(limit)))));
        }
        if self.queue.lock().add(limit, Arc::downgrade(record), is_held) {
            self.earlier.notify_one();
        }
        None
    }

    /// Passes each request whose limit has come to `cancel`, for ever. Cancel safe.
    pub(crate) async fn run(
        &self,
        cancel: impl Fn(&Arc<RequestRecord>, Cancellation, Instant),
    ) -> Infallible {
        let mut due = Vec::new();
        loop {
            let now = Instant::now();
            let next = self.take_due(now, &mut due);
            let is_partial = due.len() == MAX_EXPIRED_PER_PASS;
            for record in due.drain(..) {
                if let Some(cancellation) = record.terms.expired(now) {
                    cancel(&record, cancellation, now);
                }
            }
            if is_partial {
                tokio::task::yield_now().await;
                continue;
            }
            tokio::select! {
                () = self.earlier.notified() => {}
                () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
            }
        }
    }

    /// Takes requests whose limit has come at `now`. Returns the next limit.
    fn take_due(&self, now: Instant, due: &mut Vec<Arc<RequestRecord>>) -> Option<Instant> {
        let mut queue = self.queue.lock();
        while due.len() < MAX_EXPIRED_PER_PASS
            && let Some(record) = queue.take_due(now, is_held)
        {
            let Some(record) = record.upgrade() else { continue };
            if let Some(deadline) = record.terms.deadline.at().filter(|at| *at > now) {
                // Only the start-by instant has come.
                queue.add(deadline, Arc::downgrade(&record), is_held);
            }
            due.push(record);
        }
        queue.next()
    }

    /// Releases memory that the pending requests do not need.
    pub(crate) fn shrink(&self) {
        self.queue.lock().shrink(is_held);
    }
}

impl CallerTimer {
    /// Ready when a limit of `terms` has come. Pending for ever after the deadline.
    pub(crate) fn poll_expired(
        &mut self,
        terms: &Terms,
        cx: &mut Context<'_>,
    ) -> Poll<(Cancellation, Instant)> {
        while let Some(timer) = &mut self.0 {
            ready!(timer.as_mut().poll(cx));
            let now = Instant::now();
            match terms.deadline.at().filter(|at| *at > now) {
                Some(at) => timer.as_mut().reset(at),
                None => self.0 = None,
            }
            if let Some(cancellation) = terms.expired(now) {
                return Poll::Ready((cancellation, now));
            }
        }
        Poll::Pending
    }
}

/// Whether anybody still holds the request. Its caller, its table and a handle to its late response do.
#[inline]
fn is_held(record: &Weak<RequestRecord>) -> bool {
    record.strong_count() > 0
}

/// The maximum number of requests expired per pass, so that other tasks are not starved.
const MAX_EXPIRED_PER_PASS: usize = 256;

#[cfg(all(test, not(rocketmq_loom)))]
mod tests;
