//! How a send waits for the only broker that can take it, if that broker is absent from the route or does
//! not store messages durably.
//!
//! Either can last for minutes. With `max_in_flight`, the waiting send therefore gives up its permit, and
//! holds as little as a send that has none yet. Otherwise it would starve the sends to healthy brokers.

use std::sync::Arc;

use rocketmq_transport::Stage;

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

/// The parts of a send that its wait needs.
pub(super) struct Parking<'a, 's> {
    pub(super) spec: &'s SendSpec<'s>,
    pub(super) permit: &'a mut Option<SendPermit<'s>>,
    pub(super) payload: &'a mut Payload,
    pub(super) routing: &'a mut Routing<'s>,
    pub(super) history: &'a mut History,
}

impl Parking<'_, '_> {
    /// Waits until the route has the queue of the send's key.
    pub(super) async fn until_listed(mut self) -> Result<(), SendErrorKind> {
        self.park();
        self.routing.wait_for_held_queue(self.history).await?;
        self.unpark().await
    }

    /// Waits until a broker that the send may use has recovered, or is due for a probe.
    pub(super) async fn until_durable(mut self, tried: &TriedBrokers) -> Result<(), SendErrorKind> {
        let spec = self.spec;
        let may_wait = on_outage(spec.when_unreachable, spec.attempts) == OnOutage::Wait;
        self.park();
        self.history.enter_pause();
        while let Some(pick) = self.routing.pick(tried, None, self.history.now())
            && let latency = Arc::clone(&self.routing.latencies()[pick.index])
            && let Some(status) = latency.durability.obstacle(self.history.now())
        {
            if may_wait {
                let changed = latency.durability.changed(self.history.now());
                self.history.wait(spec, until(spec.deadline.at(), changed)).await?;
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
        self.unpark().await
    }

    fn park(&mut self) {
        if self.permit.take().is_some() {
            self.payload.release();
        }
    }

    async fn unpark(self) -> Result<(), SendErrorKind> {
        let Some(permits) = &self.spec.producer.permits else { return Ok(()) };
        *self.permit = Some(wait_for_permit(self.spec, permits, self.history).await?);
        self.payload.retain(self.spec)
    }
}
