//! The one place that ends requests in time: at their deadline, or at their start-by instant if they have not started.
//!
//! Callers in the runtime of the connection share one timer, driven by the connection, so that a request answered in time sets none.
//! A caller in another runtime has a [`CallerTimer`], since its runtime may run while the connection's does not.
//!
//! A timer that fires late lets the reader go first: while this process stood still, responses may have reached the socket in time.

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

use super::liveness::{Liveness, MAX_CATCH_UP};
use crate::{
    core::{
        deadline::ExpiryPolicy,
        pending::GenerationTable,
        request::{Cancellation, RequestRecord, Terms},
        stage::Stage,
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
        is_outside.then(|| CallerTimer::at(limit))
    }

    /// The table has a limit before the one that [`run`](Self::run) waits for.
    pub(crate) fn notify_earlier(&self) {
        self.earlier.notify_one();
    }

    /// Passes each request of `table` whose limit has come to `cancel`, for ever. A caller that drops the future has to end the pending
    /// requests.
    pub(crate) async fn run(
        &self,
        table: &GenerationTable,
        liveness: &Liveness,
        cancel: impl Fn(&Arc<RequestRecord>, Cancellation, Instant),
    ) -> Infallible {
        let mut due = Vec::new();
        let mut caught_up = liveness.opened();
        loop {
            let now = Instant::now();
            let next = table.take_due(now, MAX_EXPIRED_PER_PASS, &mut due);
            let is_partial = due.len() == MAX_EXPIRED_PER_PASS;
            if due.iter().any(|record| may_have_unread_response(record, caught_up, now)) {
                caught_up = now;
                liveness.catch_up().await;
            }
            let ended = Instant::now();
            for record in due.drain(..) {
                if let Some(cancellation) = record.terms.expired(now) {
                    cancel(&record, cancellation, ended);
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
    pub(crate) fn at(limit: Instant) -> Self {
        Self(Some(Box::pin(sleep_until(limit))))
    }

    /// Ready when a limit of `terms` has come. Pending for ever after the deadline.
    pub(crate) fn poll_expired(
        &mut self,
        terms: &Terms,
        cx: &mut Context<'_>,
    ) -> Poll<(Cancellation, Instant)> {
        while let Some(timer) = &mut self.0 {
            ready!(timer.as_mut().poll(cx));
            let now = Instant::now();
            match (terms.next_timer(now), terms.deadline.at()) {
                (Some(next), _) => timer.as_mut().reset(next),
                (None, Some(at)) if timer.deadline() <= at && now - at >= MAX_CATCH_UP => {
                    // The whole process may have stood still, so the reader gets its time, once. A response wakes the caller. A timer
                    // that is less late does not wait, since its deadline has to hold while the reader's runtime does not run.
                    timer.as_mut().reset(now + MAX_CATCH_UP);
                    continue;
                }
                (None, _) => self.0 = None,
            }
            if let Some(cancellation) = terms.expired(now) {
                return Poll::Ready((cancellation, now));
            }
        }
        Poll::Pending
    }
}

/// Whether the socket may hold a response that arrived before the deadline of `record`. What had arrived by `caught_up` has been read.
fn may_have_unread_response(record: &RequestRecord, caught_up: Instant, now: Instant) -> bool {
    let Some(deadline) = record.terms.deadline.at() else { return false };
    // A request that expires on silence also needs what has arrived after its deadline.
    let has_read = deadline <= caught_up && record.terms.expiry == ExpiryPolicy::AtDeadline;
    if has_read || now <= deadline {
        // The reader has had its turn since the deadline, or the timer is not late for it.
        return false;
    }
    record.snapshot(now).is_some_and(|request| request.stage == Some(Stage::AwaitingResponse))
}

/// The maximum number of requests expired per pass, so that other tasks are not starved.
const MAX_EXPIRED_PER_PASS: usize = 256;

#[cfg(all(test, not(rocketmq_loom)))]
mod tests;
