//! Whether a failed attempt is retried, and when.

use std::{mem, time::Duration};

use rocketmq_transport::{Code, Stage};
use tokio::time::Instant;

use super::{
    exchange::Exchange, feedback::BrokerWait, history::History, payload::Payload, routing::Routing,
    spec::SendSpec,
};
use crate::producer::{
    outcome::error_kind::SendErrorKind,
    policy::{
        budget::AttemptBudget,
        plan::{self, MIN_REMAINING},
        retry::{self, Decision, RetryAfter, WhenUnreachable, is_misdirected, max_pause},
        select::{Pick, TriedBrokers},
    },
};

/// What the failures of a send leave for its further attempts. Each retry uses up the budget, follows a wait,
/// or is allowed only once, so a send never spins.
pub(crate) struct Retries {
    budget: AttemptBudget,
    tried: TriedBrokers,
    /// The one backoff for busy, throttled and overloaded brokers, so that a larger cluster gets no more retries.
    backoff: Option<Box<Backoff>>,
    /// Whether the message was resent because its broker was going away.
    has_reconnected: bool,
    /// Whether the message was resent with or without its sharding key.
    has_adapted_key: bool,
    /// Whether a pause was shortened for a last request before the deadline.
    has_had_last_request: bool,
}

struct Backoff {
    refusals: u32,
    /// How long the latest refusal took.
    took: Duration,
    until: Instant,
    is_throttled: bool,
}

impl Retries {
    #[inline]
    pub(crate) fn new(attempts: Option<u32>) -> Self {
        Self {
            budget: AttemptBudget::new(attempts),
            tried: TriedBrokers::default(),
            backoff: None,
            has_reconnected: false,
            has_adapted_key: false,
            has_had_last_request: false,
        }
    }

    pub(super) const fn tried(&self) -> &TriedBrokers {
        &self.tried
    }

    pub(super) const fn begin_attempt(&mut self) {
        self.budget.spend();
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.budget.left() == 0
    }

    /// Decides what follows an attempt, and prepares for it. `None` if the attempt has succeeded.
    #[inline]
    pub(super) fn decide(
        &mut self,
        spec: &SendSpec<'_>,
        wait: &BrokerWait<'_>,
        exchange: &Exchange,
        routing: &mut Routing<'_>,
        payload: &mut Payload,
        now: Instant,
    ) -> Option<Decision> {
        let failure = exchange.outcome.as_ref().err()?;
        let broker = wait.broker();
        let mut decision = exchange.decision.unwrap_or_else(|| retry::decide(failure, spec.duplicates));
        if exchange.decision.is_none() && retry::suggests_outdated_route(&failure.kind) {
            routing.suspect();
        }
        if let SendErrorKind::Answer { code: Code::GO_AWAY, .. } = failure.kind
            && let Some((generation, _)) = exchange.carrier
        {
            // Another server may be at the address already.
            spec.producer.client.transport.leave(&broker.peer, generation);
            if !mem::replace(&mut self.has_reconnected, true) {
                decision = Decision::Resend;
            }
        }
        if let Some(key) = spec.message.sharding_key()
            && let Some(is_required) = failure.kind.requires_key()
        {
            // Routes do not contain the type of a topic, so it is learned from this refusal of a proxy.
            routing.route().set_refuses_sharding_keys(!is_required);
            payload.set_sharding_key(is_required.then_some(key));
            if !mem::replace(&mut self.has_adapted_key, true) {
                decision = Decision::Resend;
            }
        }
        self.budget.settle(decision);
        if let Decision::Next(retry_after) = decision {
            self.tried.record(broker, retry_after, now, &spec.producer.settings.backoff);
        }
        if let Decision::Next(cause @ (RetryAfter::Overload | RetryAfter::Busy | RetryAfter::Throttled)) =
            decision
        {
            let refusals = self.backoff.as_ref().map_or(1, |backoff| backoff.refusals + 1);
            let took = now - wait.began();
            // A slow refusal has waited in a full queue, which early retries would keep full. The retry of an
            // ordered send adds no load, since it takes the place of the next request.
            let relief = if spec.is_ordered() { Duration::ZERO } else { 2 * took };
            let pause = spec.producer.settings.backoff.after_overload(refusals) + relief;
            let until = now + pause.min(max_pause(spec.deadline.budget()));
            self.backoff = Some(Box::new(Backoff {
                refusals,
                took,
                until,
                is_throttled: cause == RetryAfter::Throttled,
            }));
        }
        Some(decision)
    }

    /// Prepares for the younger messages of a batch that has run out of time. Returns whether they may be
    /// retried. No response must be outstanding.
    pub(crate) fn resume(&mut self) -> bool {
        self.tried.readmit();
        !self.is_exhausted()
    }

    /// When the broker of `pick` may be used. `None` if the send need not wait for it.
    #[inline]
    pub(super) fn ready_at(&self, pick: &Pick) -> Option<Instant> {
        match &self.backoff {
            // The backoff applies to brokers that were tried before. Throttling applies to untried brokers
            // too, because all share one quota.
            Some(backoff) if backoff.is_throttled || pick.ready_at.is_some() => {
                pick.ready_at.max(Some(backoff.until))
            }
            _ => pick.ready_at,
        }
    }

    /// Fails unless an attempt may follow the one that has ended with `decision`.
    pub(super) async fn allow(
        &mut self,
        spec: &SendSpec<'_>,
        decision: Decision,
        routing: &mut Routing<'_>,
        history: &mut History,
    ) -> Result<(), SendErrorKind> {
        match decision {
            _ if !spec.may_continue(history.now()) => return Err(history.last_failure()),
            Decision::Resend => {}
            Decision::GiveWay => {
                if !history.wait(spec, spec.producer.load_shedding.stand_aside(spec.deadline)).await? {
                    return Err(history.last_failure());
                }
            }
            Decision::Next(_) if !self.is_exhausted() => routing.update(),
            Decision::Next(RetryAfter::FailedDial) => {
                // The only request that the send may make was not sent, and the broker may have moved.
                routing.replace(history).await?;
                self.budget.refund();
            }
            Decision::Next(_) | Decision::Stop => return Err(history.last_failure()),
        }
        Ok(())
    }

    /// Waits until the picked broker may be used, at `ready_at`. Returns whether a new route has ended the
    /// wait. Fails if no time for an attempt would be left, or if the send must not wait.
    pub(super) async fn back_off(
        &mut self,
        spec: &SendSpec<'_>,
        ready_at: Instant,
        routing: &mut Routing<'_>,
        history: &mut History,
    ) -> Result<bool, SendErrorKind> {
        if spec.when_unreachable == WhenUnreachable::Fail && routing.is_unreachable(&self.tried) {
            return routing.replace(history).await.map(|()| true);
        }
        let now = history.now();
        if ready_at <= now {
            return Ok(false);
        }
        let mut ready_at = self.fit_pause(spec, ready_at, now);
        if self.budget.left() <= 1 && is_misdirected(&history.last_failure()) {
            // The broker is not responsible, so the last request waits for another route.
            ready_at = ready_at.max(now + MAX_ROUTE_WAIT.min(spec.deadline.remaining(now) / 2));
        }
        let is_in_time = plan::is_worth_starting(spec.deadline.remaining(ready_at));
        let end = if is_in_time { ready_at } else { plan::last_start(spec.deadline, now) };
        history.enter_pause();
        let is_renewed = history.wait(spec, routing.renew_until(end)).await?;
        history.enter(Stage::Route);
        if is_renewed || is_in_time { Ok(is_renewed) } else { Err(history.last_failure()) }
    }

    /// Fits a pause until `ready_at` to the deadline, if a broker has refused the message.
    fn fit_pause(&mut self, spec: &SendSpec<'_>, ready_at: Instant, now: Instant) -> Instant {
        let (Some(backoff), Some(deadline)) = (&self.backoff, spec.deadline.at()) else { return ready_at };
        let latest = now + (deadline - now).saturating_sub(backoff.took + MIN_REMAINING);
        if ready_at + backoff.took < latest {
            ready_at
        } else if mem::replace(&mut self.has_had_last_request, true) {
            // One more would probably expire, and turn a certain refusal into an unknown outcome.
            deadline
        } else {
            // Without this request, a broker that recovers during the last pause would cost the send.
            latest
        }
    }
}

/// How long the last request waits for another route at most.
const MAX_ROUTE_WAIT: Duration = Duration::from_secs(5);
