//! Sending a message: the route, the queue, the request, and retries.

use super::state::{MessageKind, Outgoing, Prepared, SendMode, SendState};
use crate::{
    cluster::routes::PublishRoute,
    core::registration::Purpose,
    producer::{
        outcome::{
            error::SendError, error_kind::SendErrorKind, location::MessageLocation, receipt::SendReceipt,
        },
        state::ProducerState,
    },
    runtime::futures::boxed,
};

impl SendState<'_> {
    /// Makes attempts until a broker has confirmed the message.
    pub(crate) async fn confirmed(&mut self) -> Result<SendReceipt, SendError> {
        match self.deliver(SendMode::Confirmed).await {
            Ok(()) => {
                let (status, mut response) = self.stored.take().expect("a broker has confirmed the message");
                let (sent, queue) = self.succeed();
                let extra = response.extra.take();
                let location = MessageLocation::new(queue, response);
                Ok(SendReceipt { sent, status, location, extra })
            }
            Err(kind) => Err(self.fail(kind)),
        }
    }

    /// Makes attempts until one succeeds, or no other may follow.
    pub(super) async fn deliver(&mut self, mode: SendMode) -> Result<(), SendErrorKind> {
        let _permit = match &self.producer.permits {
            Some(permits) => Some(boxed(self.wait_for_permit(permits)).await?),
            None => None,
        };
        let cached = self.producer.client.routes.cached(self.message.topic(), self.now);
        let mut outgoing = Outgoing {
            prepared: self.prepare(cached.as_deref())?,
            route: match cached {
                Some(route) => route,
                None => self.look_up_route().await?,
            },
            mode,
            turn: 0,
        };
        self.expect_checks();
        outgoing.mode = self.apply_sharding_key(&outgoing.route, &mut outgoing.prepared, mode)?;
        if self.queue.as_ref().is_some_and(|queue| outgoing.route.find(queue).is_none()) {
            outgoing.route = self.look_up_queue(&outgoing.route).await?;
        }
        if let Some(compressor) = self.compressor() {
            boxed(self.compress(compressor)).await?;
        }
        outgoing.turn = self.first_turn(&outgoing.route);
        while self.stored.is_none() {
            // In a block, so that `response` does not enlarge the future during the other waits.
            let overdue = {
                let Some(mut response) = self.next_attempt(&mut outgoing, None).await? else {
                    // A one-way message has no response to wait for.
                    break;
                };
                if let Some(result) = response.until_overdue().await {
                    let attempt = self.take_current();
                    self.end_attempt(attempt, self.exchange(result), &mut outgoing);
                    continue;
                }
                boxed(self.follow_overdue(response, &mut outgoing))
            };
            overdue.await;
        }
        Ok(())
    }

    /// Keeps a producer that has transactions or a checker registered at the brokers of the topic. They may ask it at any later time.
    #[inline]
    fn expect_checks(&self) {
        let ProducerState { client, member, transactions, .. } = self.producer;
        if self.kind == MessageKind::Half || transactions.check.is_some() {
            client.registration.keep_topic(member, self.message.shared_topic(), Purpose::Checks);
        }
    }

    /// Selects the queue of the sharding key or lite topic, if there is one, and adapts the request and the mode to a proxy.
    #[inline]
    fn apply_sharding_key(
        &mut self,
        route: &PublishRoute,
        prepared: &mut Prepared,
        mode: SendMode,
    ) -> Result<SendMode, SendErrorKind> {
        if self.queue.is_none() {
            let selected = self.producer.settings.key_routing.queue(route, &self.message);
            self.queue = selected.map_err(SendErrorKind::InvalidMessage)?;
        }
        if self.message.sharding_key().is_none() {
            return Ok(mode);
        }
        if route.refuses_sharding_keys() {
            prepared.remove_sharding_key();
        }
        match mode {
            // Nobody would see the refusal of the key.
            SendMode::Oneway if self.seems_proxied(route) => Ok(SendMode::Confirmed),
            mode => Ok(mode),
        }
    }

    fn first_turn(&self, route: &PublishRoute) -> u64 {
        match &self.first_broker {
            _ if self.queue.is_some() => 0,
            Some(broker) => route.turn_of(broker),
            None => route.take_turn(),
        }
    }
}
