//! The one place that ends requests in time: at their deadline, or at their start-by instant if they have not started.
//!
//! Callers in the runtime of the connection share one timer, driven by the connection, so that a request answered in time sets none.
//! A caller in another runtime has a [`CallerTimer`], since its runtime may run while the connection's does not.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::{
    runtime,
    sync::Notify,
    time::{Instant, Sleep, sleep_until},
};

use crate::{
    core::{
        pending::GenerationTable,
        request::{Cancellation, RequestRecord, Terms},
    },
    runtime::tasks::current_runtime,
};

/// The timer of one connection. The limits of its requests are in its table.
#[derive(Debug)]
pub(crate) struct Deadlines {
    /// The runtime of the connection's tasks; `None` if there are none.
    runtime: Option<runtime::Id>,
    /// Notified of a limit before the one that [`run`](Self::run) waits for.
    earlier: Notify,
}

/// The timer of a caller outside the connection's runtime.
#[derive(Debug)]
pub(crate) struct CallerTimer(Option<Pin<Box<Sleep>>>);

impl Deadlines {
    /// For a connection whose tasks run in the current runtime.
    pub(crate) fn new() -> Self {
        Self { runtime: current_runtime(), earlier: Notify::new() }
    }

    /// Whether the connection's tasks run in `runtime`.
    pub(crate) fn run_in(&self, runtime: Option<runtime::Id>) -> bool {
        self.runtime == runtime
    }

    /// The timer that the caller of a request needs, if it has a limit and the caller is outside the connection's runtime.
    #[inline]
    pub(crate) fn caller_timer(&self, terms: &Terms) -> Option<CallerTimer> {
        let limit = terms.first_timer()?;
        let is_outside = self.runtime.is_none() || current_runtime() != self.runtime;
        is_outside.then(|| CallerTimer(Some(Box::pin(sleep_until(limit)))))
    }

    /// The table has a limit before the one that [`run`](Self::run) waits for.
    pub(crate) fn notify_earlier(&self) {
        self.earlier.notify_one();
    }

    /// Passes each request of `table` whose limit has come to `cancel`, for ever. Cancel safe.
    pub(crate) async fn run(
        &self,
        table: &GenerationTable,
        cancel: impl Fn(&Arc<RequestRecord>, Cancellation, Instant),
    ) -> Infallible {
        let mut due = Vec::new();
        loop {
            let now = Instant::now();
            let next = table.take_due(now, MAX_EXPIRED_PER_PASS, &mut due);
            let is_partial = due.len() == MAX_EXPIRED_PER_PASS;
            for record in due.drain(..) {
                if let Some(cancellation) = record.terms.expired(now) {
                    cancel(&record, cancellation, now);
                }
                if record.terms.is_overdue(now) {
                    record.mark_overdue();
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
            match terms.next_timer(now) {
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

/// The maximum number of requests expired per pass, so that other tasks are not starved.
const MAX_EXPIRED_PER_PASS: usize = 256;

#[cfg(all(test, not(rocketmq_loom)))]
mod tests;
