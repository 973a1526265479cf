//! Lets a send without a usable route wait out an outage of the name servers or of a master.

use rocketmq_transport::RequestDeadline;
use tokio::time::{Instant, sleep_until};

use crate::{
    cluster::routes::{LookupError, Routes, log_cancelled_send},
    producer::policy::retry::WhenUnreachable,
    runtime::{
        futures::{BoxFuture, boxed, on_cancel},
        time::until,
    },
};

/// What a caller does while no name server can be reached, or the route has no master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnOutage {
    Wait,
    Fail,
}

/// Whether a send with these settings waits out a name server outage. The rule is the same as for brokers.
pub(crate) const fn on_outage(when_unreachable: WhenUnreachable, attempts: Option<u32>) -> OnOutage {
    match (when_unreachable, attempts) {
        (WhenUnreachable::Fail, _) | (_, Some(1)) => OnOutage::Fail,
        (WhenUnreachable::Wait, _) => OnOutage::Wait,
    }
}

/// Calls `look_up`. With [`OnOutage::Wait`], retries until `deadline` while the failure is an
/// [outage](crate::RouteError::is_outage). `look_up` must enforce the same deadline. Cancel safe.
pub(crate) fn across_outage<'a, T: Send + Sync + 'a>(
    routes: &'a Routes,
    on_outage: OnOutage,
    deadline: RequestDeadline,
    look_up: impl Fn() -> BoxFuture<'a, Result<T, LookupError>> + Send + Sync + 'a,
) -> BoxFuture<'a, Result<T, LookupError>> {
    boxed(async move {
        let began = Instant::now();
        let mut outcome = look_up().await;
        loop {
            let error = match outcome {
                Err(LookupError::Failed(error)) if on_outage == OnOutage::Wait && error.is_outage() => error,
                outcome => return outcome,
            };
            routes.dial_again_soon(&error);
            let cancelled = || log_cancelled_send(routes, &error);
            on_cancel(until(deadline.at(), sleep_until(routes.next_retry())), cancelled).await;
            let retried = Instant::now();
            if deadline.is_expired(retried) {
                return Err(LookupError::Failed(error));
            }
            outcome = on_cancel(look_up(), cancelled).await;
            if matches!(outcome, Err(LookupError::DeadlineExpired(_))) && retried.elapsed() < retried - began
            {
                // Report the outage, which used up most of the time, and not the last lookup's timeout.
                return Err(LookupError::Failed(error));
            }
        }
    })
}
