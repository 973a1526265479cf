//! How a send waits for the only broker that can take it, if that broker is absent from the route or does
//! not store messages durably.
//!
//! Either can last for minutes, and must not starve the sends to healthy brokers. With `max_in_flight`, the
//! waiting send therefore gives up its permit, and holds as little as a send that has none yet. Without it,
//! waiting sends may retain half of the client's bytes, and further ones fail at once.

use std::{sync::Arc, time::Duration};

use rocketmq_transport::Stage;
use tokio::{sync::SemaphorePermit, task::coop::consume_budget};

use super::{
    history::History,
    payload::Payload,
    route_outage::{OnOutage, on_outage},
    routing::Routing,
    spec::SendSpec,
    wait_queues::wait_for_permit,
};
use crate::{
    producer::{
        outcome::error_kind::SendErrorKind, policy::select::TriedBrokers, state::permits::SendPermit,
    },
    runtime::time::until,
};

/// The parts of a send that it needs while it waits for a broker.
pub(super) struct BlockedSend<'a, 's> {
    pub(super) spec: &'s SendSpec<'s>,
    pub(super) permit: &'a mut Option<SendPermit<'s>>,
    pub(super) payload: &'a mut Payload,
    pub(super) routing: &'a mut Routing<'s>,
    pub(super) history: &'a mut History,
}

impl<'s> BlockedSend<'_, 's> {
    /// Waits until the route has the queue of the send's key, or the key has moved.
    pub(super) async fn until_listed(mut self) -> Result<(), SendErrorKind> {
        let Some(missing) = self.routing.missing_queue() else { return Ok(()) };
        let reservation = self.suspend();
        let waited = match reservation {
            Some(_) => self.routing.wait_for_held_queue(self.history).await,
            None => Err(SendErrorKind::BrokerAbsent { broker: missing.shared_broker().clone() }),
        };
        match waited {
            Ok(()) => self.resume().await,
            // This kind says that nothing was sent.
            Err(SendErrorKind::BrokerAbsent { .. }) if !self.history.attempts().is_empty() => {
                Err(self.history.last_failure())
            }
            Err(kind) => Err(kind),
        }
    }

    /// Waits until a broker that the send may use has recovered, or is due for a probe.
    ///
    /// Once the broker has lacked durability for longer than the send's timeout, a send that is bound to it
    /// fails instead, so that its caller can go on with the topic's other brokers. If none of them works,
    /// failing early would only make the caller use up its input.
    pub(super) async fn until_durable(mut self, tried: &TriedBrokers) -> Result<(), SendErrorKind> {
        let spec = self.spec;
        let waits_for_outage = on_outage(spec.when_unreachable, spec.attempts) == OnOutage::Wait;
        let timeout = spec.deadline.budget();
        let reservation = self.suspend();
        self.history.enter_pause();
        while let Some(pick) = self.routing.pick(tried, None, self.history.now())
            && let latency = Arc::clone(&self.routing.latencies()[pick.index])
            && let Some(status) = latency.durability.obstacle(self.history.now())
        {
            let patience = match latency.durability.outage(timeout, self.history.now()) {
                Some(_) if self.routing.is_bound() && self.has_working_broker() => {
                    latency.durability.probe_grace(self.history.now())
                }
                _ => Duration::MAX,
            };
            // Until a probe in flight has ended, nobody knows whether a short outage still lasts.
            let may_wait = reservation.is_some()
                && !patience.is_zero()
                && (waits_for_outage || !latency.durability.is_between_probes(self.history.now()));
            if may_wait {
                let changed = latency.durability.changed(self.history.now());
                self.history.wait(spec, until(spec.deadline.capped(patience).at(), changed)).await?;
            } else {
                // A caller that retries at once must leave its thread to the probe.
                consume_budget().await;
            }
            if !may_wait || !spec.may_continue(self.history.now()) {
                return Err(match self.history.attempts() {
                    [] => SendErrorKind::AwaitingDurability { broker: latency.broker.name.clone(), status },
                    _ => self.history.last_failure(),
                });
            }
            // A probe may have found that the broker has a new master.
            self.routing.use_newer_route();
        }
        self.history.enter(Stage::Route);
        self.resume().await
    }

    fn has_working_broker(&self) -> bool {
        let (route, now) = (self.routing.route(), self.history.now());
        let mut brokers = route.brokers().iter().zip(self.routing.latencies());
        brokers.any(|(broker, latency)| {
            !latency.durability.is_lacking()
                && !self.spec.producer.client.brokers.is_stalled(route, &broker.queue(0), now)
        })
    }

    /// Gives up the `max_in_flight` permit, if any, and reserves the bytes that stay retained during the
    /// wait. Returns `None` if waiting sends have used up their half of the client's bytes.
    fn suspend(&mut self) -> Option<SemaphorePermit<'s>> {
        if self.permit.take().is_some() {
            self.payload.release();
        }
        let bytes = if self.payload.is_retained() { self.spec.message.body().len() } else { 0 };
        self.spec.producer.client.waiting_bytes.try_acquire_many(u32::try_from(bytes).ok()?).ok()
    }

    /// Undoes [`suspend`](Self::suspend): waits for a new permit, and retains the payload again.
    async fn resume(self) -> Result<(), SendErrorKind> {
        let Some(permits) = &self.spec.producer.permits else { return Ok(()) };
        *self.permit = Some(wait_for_permit(self.spec, permits, self.history).await?);
        self.payload.retain(self.spec)
    }
}
