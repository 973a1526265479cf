//! Watches the route of a consumer's topic.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::{
    error::ReceiveError,
    flow::window::{Buffered, Window},
    long_poll::POLL_PAUSES,
    status::monitor::{ReadAccess, TopicMonitor},
};
use crate::{
    cluster::{routes::Routes, time_limit::TimeLimit},
    protocol::route::TopicRoute,
    runtime::{
        futures::{BoxFuture, boxed},
        time::Backoff,
    },
};

/// Yields the route every [`ROUTE_INTERVAL`], retries failed lookups, and reports each result to the monitor.
pub(super) struct RouteWatcher<'a> {
    routes: &'a Routes,
    monitor: &'a TopicMonitor,
    pauses: Backoff,
    /// When the route is checked next. `None` if that is due at once.
    next_check: Option<Instant>,
    has_route: bool,
}

impl<'a> RouteWatcher<'a> {
    pub(super) const fn new(routes: &'a Routes, monitor: &'a TopicMonitor) -> Self {
        Self { routes, monitor, pauses: POLL_PAUSES, next_check: None, has_route: false }
    }

    /// As [`try_next`](Self::try_next), but errors go to the receivers of `window`.
    pub(super) async fn next<B: Buffered>(&mut self, window: &Window<B>) -> Arc<TopicRoute> {
        let mut has_failed = false;
        loop {
            match self.try_next().await {
                Ok(route) => {
                    if has_failed {
                        // Clear the stored error, so that no receiver reports a missing topic after it has
                        // been found.
                        drop(window.take_failure());
                    }
                    return route;
                }
                Err(error) => window.fail(error),
            }
            has_failed = true;
        }
    }

    /// Waits for the next route, which may be unchanged, or for a permanent error. Before calling again, the
    /// caller must register the tasks that read from the route's brokers with the monitor. Cancel safe.
    pub(super) fn try_next(&mut self) -> BoxFuture<'_, Result<Arc<TopicRoute>, ReceiveError>> {
        boxed(async move {
            if self.has_route {
                self.monitor.sources_added();
            }
            let topic = &self.monitor.settings.topic;
            let has_queues = |route: &TopicRoute| !route.queue_datas.is_empty();
            loop {
                if let Some(due) = self.next_check {
                    sleep_until(due).await;
                }
                match self.routes.whole(topic, TimeLimit::Silence, &has_queues).await {
                    Ok(route) => {
                        let failure = self.routes.lookup_failure(topic);
                        if self.monitor.set_route(&route) == ReadAccess::Denied || failure.is_some() {
                            self.routes.request_refresh(topic);
                        }
                        self.monitor.looked_up(failure);
                        self.pauses.reset();
                        self.next_check = Some(Instant::now() + ROUTE_INTERVAL);
                        self.has_route = true;
                        return Ok(route);
                    }
                    Err(error) => {
                        self.next_check = Some(Instant::now() + self.pauses.next());
                        if let Some(error) = self.monitor.looked_up(Some(error.into_route_error(topic))) {
                            return Err(error);
                        }
                    }
                }
            }
        })
    }

    /// Makes the next check due immediately.
    pub(super) const fn check_now(&mut self) {
        self.next_check = None;
    }
}

/// How often the route is checked for new brokers and queues.
const ROUTE_INTERVAL: Duration = Duration::from_secs(5);
