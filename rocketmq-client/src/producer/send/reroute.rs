//! Finding the route of a send, and replacing it when it is outdated.
//!
//! None of this runs for a send that succeeds on a cached route. Futures that wait for routes are boxed, so that they
//! do not enlarge the future of such a send.

use std::sync::Arc;

use rocketmq_transport::{Stage, TransportError, TransportErrorKind};
use tokio::time::Instant;

use super::state::SendState;
use crate::{
    cluster::routes::{LookupError, OnOutage, PublishBroker, PublishRoute, StaleRoute},
    producer::{
        outcome::error_kind::SendErrorKind,
        policy::retry::{WhenUnreachable, suggests_outdated_route},
    },
    runtime::time::until,
};

/// Whether a send with these settings waits for a missing name server. It does if it would wait for a missing broker.
pub(crate) const fn on_outage(when_unreachable: WhenUnreachable, attempts: u32) -> OnOutage {
    match when_unreachable {
        WhenUnreachable::Wait if attempts > 1 => OnOutage::Wait,
        WhenUnreachable::Wait | WhenUnreachable::Fail => OnOutage::Fail,
    }
}

impl SendState<'_> {
    /// Looks up the route, which is not cached or stale.
    pub(crate) async fn look_up_route(&mut self) -> Result<Arc<PublishRoute>, SendErrorKind> {
        let routes = &self.producer.client.routes;
        let look_up = || routes.publish(self.message.shared_topic(), self.deadline);
        let route =
            routes.across_outage(on_outage(self.when_unreachable, self.limit), self.deadline, look_up);
        let route = tokio::select! {
            biased;
            route = route => route,
            () = self.producer.member.stopped() => return Err(SendErrorKind::Closed),
        };
        self.now = Instant::now();
        route.map_err(|error| self.lookup_failed(error))
    }

    #[cold]
    fn lookup_failed(&mut self, error: LookupError) -> SendErrorKind {
        match error {
            LookupError::Failed(error) => SendErrorKind::Route(error),
            LookupError::DeadlineExpired(name_servers) => {
                self.name_servers = Some(name_servers.into());
                SendErrorKind::DeadlineExpired
            }
        }
    }

    /// Looks up a route with the requested queue, which `route` does not have. The queue may be newer than the route.
    #[cold]
    pub(super) async fn look_up_queue(
        &mut self,
        route: &Arc<PublishRoute>,
    ) -> Result<Arc<PublishRoute>, SendErrorKind> {
        self.clock.enter(Stage::Route, self.now);
        let routes = &self.producer.client.routes;
        let look_up = || routes.confirmed(self.stale(route), self.deadline);
        let confirmed =
            routes.across_outage(on_outage(self.when_unreachable, self.limit), self.deadline, look_up);
        let confirmed = tokio::select! {
            biased;
            () = self.producer.member.stopped() => return Err(SendErrorKind::Closed),
            confirmed = confirmed => confirmed,
        };
        self.now = Instant::now();
        confirmed.map_err(|error| self.lookup_failed(error))?.ok_or_else(|| {
            let queue = self.queue.clone().expect("the send has a requested queue");
            SendErrorKind::NoSuchQueue(queue)
        })
    }

    /// The replacement for `route`. Without one, the send has to end.
    #[cold]
    pub(super) async fn other_route(
        &mut self,
        route: &Arc<PublishRoute>,
    ) -> Result<Arc<PublishRoute>, SendErrorKind> {
        if !self.is_route_suspect {
            return Err(self.last_failure());
        }
        self.settled_route(route).await?.ok_or_else(|| self.last_failure())
    }

    /// Waits for a short time for the lookup in progress. Returns the replacement for `route`, if there is one.
    async fn settled_route(
        &mut self,
        route: &Arc<PublishRoute>,
    ) -> Result<Option<Arc<PublishRoute>>, SendErrorKind> {
        self.clock.enter(Stage::Route, self.now);
        let settled = self.producer.client.routes.settled(self.stale(route));
        let renewed = tokio::select! {
            biased;
            () = self.producer.member.stopped() => return Err(SendErrorKind::Closed),
            renewed = until(self.deadline.at(), settled) => renewed.flatten(),
        };
        self.now = Instant::now();
        Ok(renewed)
    }

    /// Describes `route` as one to be replaced.
    pub(super) const fn stale<'a>(&'a self, route: &'a Arc<PublishRoute>) -> StaleRoute<'a> {
        StaleRoute { topic: self.message.shared_topic(), route, queue: self.queue.as_ref() }
    }

    /// Whether a replacement for `route` has another address for `broker`, or does not have it. If not, the route is
    /// looked up.
    #[cold]
    pub(super) fn has_moved(&self, route: &Arc<PublishRoute>, broker: &PublishBroker) -> bool {
        let stale = self.stale(route);
        let new = self.producer.client.routes.replacement(&stale);
        let has_moved =
            new.is_some_and(|new| new.named(broker.name()).is_none_or(|now| now.master != broker.master));
        if !has_moved {
            self.producer.client.routes.request_refresh(stale.topic);
        }
        has_moved
    }

    /// Looks up the route if `failure` suggests that it is outdated.
    #[cold]
    pub(super) fn check_route(&mut self, failure: &SendErrorKind) {
        if suggests_outdated_route(failure) {
            self.is_route_suspect = true;
            self.producer.client.routes.request_refresh(self.message.shared_topic());
        }
    }
}

/// Whether a call has ended because of a long dial, with time left to wait again.
#[cold]
pub(super) fn is_long_dial(error: &TransportError, start_by: Option<Instant>, now: Instant) -> bool {
    matches!(error.kind(), TransportErrorKind::NotStarted)
        && error.stage() == Stage::Connect
        && start_by.is_none_or(|start_by| now < start_by)
}
