//! The pause before a further attempt, which is fitted to the deadline and ends early with a new route.

use std::{sync::Arc, time::Duration};

use rocketmq_transport::Stage;
use tokio::time::{Instant, sleep_until};

use super::state::SendState;
use crate::{
    cluster::routes::PublishRoute,
    producer::{
        outcome::{attempts::Attempt, error_kind::SendErrorKind},
        policy::{
            plan::{self, Repeat},
            retry::{WhenUnreachable, is_misdirected, max_pause},
        },
    },
};

impl SendState<'_> {
    /// Waits until the broker may be used, at `ready_at`. If the route is suspect, it is looked up meanwhile, and its
    /// replacement ends the wait. The send fails if no time for an attempt would be left, or if it must not wait.
    pub(super) async fn pause_until(
        &mut self,
        ready_at: Instant,
        route: &Arc<PublishRoute>,
    ) -> Result<Option<Arc<PublishRoute>>, SendErrorKind> {
        if self.when_unreachable == WhenUnreachable::Fail && self.is_unreachable(route) {
            return self.other_route(route).await.map(Some);
        }
        if ready_at <= self.now {
            return Ok(None);
        }
        let ready_at = self.fit_pause(ready_at).max(self.last_request_at());
        let is_in_time = plan::is_worth_starting(self.deadline.remaining(ready_at));
        if !is_in_time && !self.is_route_suspect {
            return Err(self.last_failure());
        }
        let end = if is_in_time { ready_at } else { plan::last_start(self.deadline, self.now) };
        self.clock.pause(self.now);
        let renewed = self.producer.client.routes.renewed(self.stale(route), self.deadline);
        let renewed = tokio::select! {
            biased;
            () = self.producer.member.stopped() => return Err(SendErrorKind::Closed),
            renewed = renewed, if self.is_route_suspect => Some(renewed),
            () = sleep_until(end) => None,
        };
        self.now = Instant::now();
        self.clock.enter(Stage::Route, self.now);
        if renewed.is_none() && !is_in_time { Err(self.last_failure()) } else { Ok(renewed) }
    }

    /// Fits a pause until `ready_at` to the deadline, if a broker has refused the message.
    fn fit_pause(&mut self, ready_at: Instant) -> Instant {
        let mut attempts = self.attempts.list().iter().rev();
        let refusal = attempts.find(|attempt| matches!(attempt.error(), Some(SendErrorKind::Answer { .. })));
        let (Some(refusal), Some(deadline)) = (refusal, self.deadline.at()) else { return ready_at };
        // A refusal that was slow has stood in a full queue, which early repeats would keep full. The repeat of an ordered
        // send adds no load, since it takes the place of the next request. A longer pause would only make that one larger.
        let relief = if self.is_ordered { Duration::ZERO } else { 2 * refusal.elapsed() };
        let pause = (ready_at - self.now + relief).min(max_pause(self.deadline.budget()));
        match plan::after_refusal(pause, refusal.elapsed(), deadline - self.now) {
            Repeat::After(pause) => self.now + pause,
            Repeat::Last(pause) => {
                self.has_had_last_request = true;
                self.now + pause
            }
            // One more would probably expire, and turn a certain refusal into an unknown outcome.
            Repeat::OnlyIfFaster if self.has_had_last_request => deadline,
            Repeat::OnlyIfFaster => {
                // The broker may have stood still, and be quick again.
                self.has_had_last_request = true;
                self.now
            }
        }
    }

    /// Whether every broker of `route` that could take the message has refused the connection.
    fn is_unreachable(&self, route: &PublishRoute) -> bool {
        match &self.queue {
            Some(queue) => self.tried.are_unreachable(route.find(queue)),
            None => self.tried.are_unreachable(route.brokers()),
        }
    }

    /// The earliest time for the last request of the send. After a broker has responded that it is not responsible, the
    /// last request waits for another route.
    fn last_request_at(&self) -> Instant {
        let was_misdirected = self.attempts.last().and_then(Attempt::error).is_some_and(is_misdirected);
        if !was_misdirected || self.made + 1 < self.limit {
            return self.now;
        }
        self.now + self.deadline.remaining(self.now).min(MAX_ROUTE_WAIT * 2) / 2
    }
}

/// How long the last request waits for another route at most. It waits for half of the remaining time.
const MAX_ROUTE_WAIT: Duration = Duration::from_secs(5);
