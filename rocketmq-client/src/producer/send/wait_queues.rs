//! How a send waits for a permit or a processor, and how it gives way to newer sends under overload.
//! `policy/load_shedding.rs` decides when.

use std::time::Duration;

use rocketmq_transport::Stage;
use tokio::time::{Instant, sleep};

use super::{
    history::History,
    retries::Retries,
    routing::Routing,
    spec::{MessageKind, SendSpec},
};
use crate::{
    cluster::brokers::response_time::nanos,
    producer::{
        outcome::error_kind::SendErrorKind,
        state::permits::{SendPermit, SendPermits},
    },
    runtime::time::until,
};

/// Awaits the future of `join`, which holds a place in a fair wait queue, and replaces it to give way.
/// Returns `None` at the deadline. Cancel safe.
pub(super) async fn wait_in_queue<F: Future>(spec: &SendSpec<'_>, join: impl Fn() -> F) -> Option<F::Output> {
    let latest = &spec.producer.response_time;
    loop {
        let now = Instant::now();
        let patience = spec.patience(latest, now, spec.deadline.remaining(now));
        if let Some(output) = until(spec.deadline.capped(patience).at(), join()).await {
            return Some(output);
        }
        until_in_time(spec, |remaining| latest.fits(spec.request_bytes(), remaining)).await?;
    }
}

/// Waits for a `max_in_flight` permit.
pub(super) async fn wait_for_permit<'p>(
    spec: &SendSpec<'_>,
    permits: &'p SendPermits,
    history: &mut History,
) -> Result<SendPermit<'p>, SendErrorKind> {
    history.enter(Stage::Admission);
    let take = || permits.take(spec.message.body().len());
    let permit =
        history.wait(spec, wait_in_queue(spec, take)).await?.ok_or(SendErrorKind::DeadlineExpired)?;
    history.enter(Stage::Route);
    Ok(permit)
}

/// Prepares a send that has left a write queue to rejoin it. Fails at the deadline.
pub(super) async fn give_way<'s>(
    spec: &SendSpec<'s>,
    permit: &mut Option<SendPermit<'s>>,
    routing: &Routing<'_>,
    retries: &mut Retries,
    history: &mut History,
) -> Result<(), SendErrorKind> {
    // With `max_in_flight`, the newer sends are waiting for this permit.
    *permit = None;
    let fits = |remaining| {
        let Some(pick) = routing.pick(retries.tried(), None, Instant::now()) else { return true };
        let latency = &routing.latencies()[pick.index];
        if latency.lock().heard_at().is_none_or(|at| at.elapsed() >= spec.deadline.budget()) {
            // The broker is pausing. The timeouts and slow responses of a pause would keep all sends out of
            // the queue, and then no request would show that the broker is fast again.
            retries.nanos_before_pause = latency.measured_time.nanos_for(spec.request_bytes());
        }
        retries.nanos_before_pause < nanos(remaining)
            || latency.response_time.fits(spec.request_bytes(), remaining)
    };
    if history.wait(spec, until_in_time(spec, fits)).await?.is_none() {
        return Err(history.last_failure());
    }
    if let Some(permits) = &spec.producer.permits {
        *permit = Some(wait_for_permit(spec, permits, history).await?);
    }
    Ok(())
}

/// Keeps a send that has given way out of its wait queue until a response `fits` into its remaining time. A
/// late request would only take capacity from those that can still be confirmed. Returns `None` at the
/// deadline.
async fn until_in_time(spec: &SendSpec<'_>, mut fits: impl FnMut(Duration) -> bool) -> Option<()> {
    loop {
        let remaining = spec.deadline.remaining(Instant::now());
        if remaining.is_zero() {
            return None;
        }
        // A one-way send needs no response, and none might ever come to lower the estimate.
        if spec.kind == MessageKind::Oneway || fits(remaining) {
            return Some(());
        }
        // Poll, so that responses on the fast path need not notify anyone.
        sleep(remaining.min(spec.deadline.budget() / 32)).await;
    }
}
