//! Lets a send without a usable route wait out an outage of the name servers or of a master.

use std::time::Duration;

use rocketmq_transport::RequestDeadline;
use tokio::time::{Instant, sleep_until};

use super::{
    cache::Routes,
    error::{LookupError, RouteError},
    unreported::on_cancel,
};
use crate::runtime::{
    futures::{SyncBoxFuture, boxed_sync},
    time::until,
};

/// What a caller does while no name server can be reached, or the route has no master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnOutage {
    Wait,
    Fail,
}

impl Routes {
    /// Calls `look_up`. With [`OnOutage::Wait`], retries until `deadline` while the failure is an
    /// [outage](RouteError::is_outage). `look_up` must enforce the same deadline. Cancel safe.
    pub(crate) fn across_outage<'a, T: Send + Sync + 'a>(
        &'a self,
        on_outage: OnOutage,
        deadline: RequestDeadline,
        look_up: impl Fn() -> SyncBoxFuture<'a, Result<T, LookupError>> + Send + Sync + 'a,
    ) -> SyncBoxFuture<'a, Result<T, LookupError>> {
        boxed_sync(async move {
            let began = Instant::now();
            let mut outcome = look_up().await;
            loop {
                let error = match outcome {
                    Err(LookupError::Failed(error)) if on_outage == OnOutage::Wait && error.is_outage() => {
                        error
                    }
                    outcome => return outcome,
                };
                self.dial_again_soon(&error);
                let cancelled = || self.log_cancelled_send(&error);
                on_cancel(until(deadline.at(), sleep_until(self.next_retry())), cancelled).await;
                let retried = Instant::now();
                if deadline.is_expired(retried) {
                    return Err(LookupError::Failed(error));
                }
                outcome = on_cancel(look_up(), cancelled).await;
                if matches!(outcome, Err(LookupError::DeadlineExpired(_)))
                    && retried.elapsed() < retried - began
                {
                    // Report the outage, which used up most of the time, and not the last lookup's timeout.
                    return Err(LookupError::Failed(error));
                }
            }
        })
    }

    /// Shortens the dial backoff of the name servers in `error`. The transport's backoff can exceed a send's
    /// timeout, so sends would otherwise keep failing after a name server is back.
    pub(super) fn dial_again_soon(&self, error: &RouteError) {
        for failure in error.failures() {
            self.0.servers.transport.shorten_backoff(failure.peer());
        }
    }

    /// When to retry a lookup. All waiters get the same instant, so that callers for the same topic share one
    /// lookup.
    fn next_retry(&self) -> Instant {
        let now = Instant::now();
        let mut next = self.0.next_retry.lock();
        if *next <= now {
            *next = now + RETRY_PAUSE;
        }
        *next
    }
}

/// The interval between lookups during an outage. It is short compared with a send's timeout, so that sends
/// resume promptly. Waiters share each lookup, so the load does not grow with their number.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
