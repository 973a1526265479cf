//! The way to the next attempt of a send: whether one may follow, its broker, and the pause before it.

use std::{sync::Arc, time::Duration};

use rocketmq_transport::PendingResponse;
use tokio::time::Instant;

use super::state::{MessageKind, Outgoing, SendState};
use crate::{
    address::broker::BrokerAddress,
    cluster::{
        latency::{BrokerLatency, is_much_faster},
        routes::PublishRoute,
    },
    core::health::Health,
    producer::{
        outcome::error_kind::SendErrorKind,
        policy::{
            plan::{self, Alternative},
            retry::{Decision, RetryAfter},
            select::Pick,
        },
    },
    runtime::futures::boxed,
};

/// The running attempts of a send, which the broker of a further one has to beat.
pub(super) struct Rival {
    /// When the latest one began.
    pub(super) began: Instant,
    /// The health of its broker at that time.
    pub(super) health: Health,
    /// The brokers of all of them.
    pub(super) brokers: Vec<BrokerAddress>,
}

impl<'p> SendState<'p> {
    /// Makes attempts until a connection has accepted one, which is then `self.current`. Returns `None` if that was a
    /// one-way message, and fails if no attempt may follow.
    ///
    /// After a drop, `self.current` has the attempt that was waiting for its connection, if there was one.
    pub(super) async fn next_attempt(
        &mut self,
        outgoing: &mut Outgoing,
        rival: Option<&Rival>,
    ) -> Result<Option<PendingResponse<'p>>, SendErrorKind> {
        loop {
            if self.decision.is_some() {
                boxed(self.apply_decision(&mut outgoing.route)).await?;
            }
            let Some(pick) = self.pick(outgoing, rival) else {
                outgoing.route = boxed(self.other_route(&outgoing.route)).await?;
                continue;
            };
            if let Some(ready_at) = pick.ready_at
                && let Some(renewed) = boxed(self.pause_until(ready_at, &outgoing.route)).await?
            {
                outgoing.route = renewed;
                continue;
            }
            if self.is_connection_doubtful(&pick, &self.latencies(&outgoing.route)[pick.index]) {
                boxed(self.check_connection(&pick.broker.master)).await;
            }
            let exchange = match self.attempt(outgoing, &pick).await {
                Ok(response) => return Ok(Some(response)),
                Err(exchange) => exchange,
            };
            let is_written = exchange.outcome.is_ok();
            let attempt = self.take_current();
            self.end_attempt(attempt, exchange, outgoing);
            if is_written {
                return Ok(None);
            }
        }
    }

    /// Fails unless an attempt may follow the one that has failed last. Takes a newer route, if there is one.
    #[cold]
    async fn apply_decision(&mut self, route: &mut Arc<PublishRoute>) -> Result<(), SendErrorKind> {
        match self.decision {
            _ if !self.may_continue() => return Err(self.last_failure()),
            Some(Decision::Next(_)) if self.made < self.limit => {
                if let Some(replacement) = self.producer.client.routes.replacement(&self.stale(route)) {
                    *route = replacement;
                }
            }
            Some(Decision::Next(RetryAfter::FailedDial)) => {
                // The only request that the send may make was not sent.
                *route = self.other_route(route).await?;
                self.made = 0;
            }
            Some(Decision::Next(_) | Decision::Stop) => return Err(self.last_failure()),
            None => {}
        }
        self.decision = None;
        Ok(())
    }

    /// Whether there is time for another attempt, and the producer still runs.
    pub(super) fn may_continue(&self) -> bool {
        plan::is_worth_starting(self.deadline.remaining(self.now)) && !self.producer.member.is_stopped()
    }

    /// The queue for the next attempt. `None` if no broker may be used.
    #[inline]
    pub(super) fn pick<'r>(&self, outgoing: &'r Outgoing, rival: Option<&Rival>) -> Option<Pick<'r>> {
        let Outgoing { route, turn, .. } = outgoing;
        if let Some(queue) = &self.queue {
            return self.tried.pick_requested(route, queue);
        }
        let pick =
            self.tried.pick(route, *turn, &self.producer.client.brokers.route_health(route, self.now))?;
        // The other brokers are only looked at if one of them could be much faster.
        let may_lag = pick.alternative == Alternative::Available
            && self.latencies(route)[pick.index].lock().lags_behind(Duration::ZERO, self.now);
        if may_lag || rival.is_some() { self.pick_by_latency(outgoing, rival) } else { Some(pick) }
    }

    #[cold]
    fn pick_by_latency<'r>(&self, outgoing: &'r Outgoing, rival: Option<&Rival>) -> Option<Pick<'r>> {
        let Outgoing { route, turn, .. } = outgoing;
        let latencies = self.latencies(route);
        let health =
            self.producer.client.brokers.route_health(route, self.now).with_lagging(latencies, self.now);
        self.tried.pick_among(route, *turn, &health, |index| {
            let Some(rival) = rival else { return true };
            // A broker of which nothing is known has the latency zero, so it is tried.
            let latency = latencies[index].lock().between(rival.began, self.now);
            !rival.brokers.contains(&latencies[index].broker)
                && is_much_faster(latency, self.now - rival.began)
                && latency < self.deadline.remaining(self.now)
                && (health.of(index) != Health::Unreachable || rival.health == Health::Unreachable)
        })
    }

    /// The latencies of the brokers of `route` for this kind of message.
    #[inline]
    pub(super) fn latencies<'r>(&self, route: &'r PublishRoute) -> &'r [Arc<BrokerLatency>] {
        let brokers = &self.producer.client.brokers;
        route.latencies(if self.kind == MessageKind::Reply {
            brokers.reply_latencies()
        } else {
            brokers.send_latencies()
        })
    }
}
