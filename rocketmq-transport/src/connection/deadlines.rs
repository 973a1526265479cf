//! Times out requests at their deadline, or at their start-by time if writing has not started.
//!
//! Callers in the connection's runtime share one timer, which the connection drives, so a request that
//! completes in time never sets a timer. A caller in another runtime uses a [`CallerTimer`], because its
//! runtime may keep running while the connection's does not.
//!
//! A timer that fires late lets the reader run first, because responses may have reached the socket on time
//! while this process was stalled.

use std::{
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

/// A connection's shared timer. The requests' time limits are stored in the pending table.
#[derive(Debug)]
pub(crate) struct Deadlines {
    /// The runtime of the connection's tasks; `None` if there are none.
    runtime: Option<runtime::Id>,
    /// Notified when a request expires earlier than the time for which [`run`](Self::run) is sleeping.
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

    /// Returns a timer for the caller if the request has a time limit and the caller is outside the
    /// connection's runtime.
    #[inline]
    pub(crate) fn caller_timer(&self, terms: &Terms) -> Option<CallerTimer> {
        let limit = terms.first_timer()?;
        let is_outside = self.runtime.is_none() || current_runtime() != self.runtime;
        is_outside.then(|| CallerTimer::at(limit))
    }

    /// Wakes [`run`](Self::run) because the table now contains an earlier time limit.
    pub(crate) fn notify_earlier(&self) {
        self.earlier.notify_one();
    }

    /// Calls `cancel` for each request in `table` as it expires. Never returns. Whoever drops this future
    /// must fail the pending requests.
    pub(crate) async fn run(
        &self,
        table: &GenerationTable,
        liveness: &Liveness,
        cancel: impl Fn(&Arc<RequestRecord>, Cancellation, Instant),
    ) -> ! {
        let mut due = Vec::new();
        let mut caught_up = liveness.opened();
        loop {
            let now = Instant::now();
            let next = table.take_due(now, MAX_EXPIRED_PER_PASS, &mut due);
            let is_partial = due.len() == MAX_EXPIRED_PER_PASS;
            if due.iter().any(|record| may_have_unread_response(record, caught_up, now)) {
                caught_up = now;
                liveness.checks.catch_up().await;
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

    /// Ready whenever a time limit in `terms` expires. Stays pending once the deadline has been reported.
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
                    // The timer is so late that the whole process may have stalled. Give the reader one
                    // chance to catch up; a response will wake the caller. Smaller delays get no such grace,
                    // because the deadline must hold even when the reader's runtime is not running.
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

/// Whether the socket may hold a response that arrived before the deadline of `record`. What had arrived by
/// `caught_up` has been read.
fn may_have_unread_response(record: &RequestRecord, caught_up: Instant, now: Instant) -> bool {
    let Some(deadline) = record.terms.deadline.at() else { return false };
    // With `ExpiryPolicy::OnSilence`, data that arrived after the deadline matters too.
    let has_read = deadline <= caught_up && record.terms.expiry == ExpiryPolicy::AtDeadline;
    if has_read || now <= deadline {
        // The reader has caught up since the deadline, or the timer is not late.
        return false;
    }
    record.snapshot(now).is_some_and(|request| request.stage == Some(Stage::AwaitingResponse))
}

/// The maximum number of requests expired per pass, so that other tasks are not starved.
const MAX_EXPIRED_PER_PASS: usize = 256;

#[cfg(all(test, not(rocketmq_loom)))]
mod tests;
