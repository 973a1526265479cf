//! Sharding keys behind a proxy, which requires their property for FIFO topics and refuses it for NORMAL ones. Routes do not have the type
//! of a topic, so it is learned from a refusal.

use super::state::{Prepared, SendState};
use crate::{
    cluster::routes::PublishRoute,
    message::properties::{self, SHARDING_KEY},
    producer::outcome::attempts::Attempt,
};

impl SendState<'_> {
    /// Whether the last attempt is repeated with or without the property, as the proxy has demanded. That is so once in a send, and such an
    /// attempt does not count as a request.
    #[cold]
    pub(super) fn resends_as_other_type(&self, route: &PublishRoute, prepared: &mut Prepared) -> bool {
        let (Some(key), Some(is_required)) =
            (self.message.sharding_key(), self.attempts.last().and_then(requires_key))
        else {
            return false;
        };
        route.set_refuses_sharding_keys(!is_required);
        prepared.remove_sharding_key();
        if is_required && let Some(encoded) = &mut prepared.properties {
            properties::push(encoded, SHARDING_KEY, [key]);
        }
        self.attempts.list().iter().filter_map(requires_key).count() == 1 && self.may_continue()
    }

    /// Whether the message seems to go through a proxy, which is the name server as well, perhaps under another host name.
    #[cold]
    pub(super) fn seems_proxied(&self, route: &PublishRoute) -> bool {
        let (routes, master) = (&self.producer.client.routes, &route.brokers()[0].master);
        route.brokers()[1..].iter().any(|other| other.master == *master)
            || routes.name_servers().current().all().iter().any(|server| server.port() == master.port())
    }
}

impl Prepared {
    /// Removes the property of the sharding key from the request.
    pub(super) fn remove_sharding_key(&mut self) {
        let Some(encoded) = &mut self.properties else { return };
        let is_other = |entry: &&str| entry.split(properties::NAME_END).next() != Some(SHARDING_KEY);
        *encoded = encoded.split_inclusive(properties::VALUE_END).filter(is_other).collect();
    }
}

fn requires_key(attempt: &Attempt) -> Option<bool> {
    attempt.error()?.requires_key()
}
