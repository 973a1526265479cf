//! Warns when a route change maps sharding keys to other queues, since a key's later messages can then
//! overtake earlier ones.

use rocketmq_transport::{Excerpt, Peer};

use super::{cache::Routes, publish::PublishRoute};

/// Warns if the `old` route of `topic` was used with keys, and the `new` route from `name_server` maps
/// them differently.
pub(super) fn check_keys(
    routes: &Routes,
    topic: &str,
    old: &PublishRoute,
    new: &PublishRoute,
    name_server: &Peer,
) {
    if !old.has_keys() {
        return;
    }
    new.record_key();
    let (old, new) = (old.keys(), new.keys());
    if new.selects_like(old) || !routes.log().is_due(&format!("keys {topic}")) {
        return;
    }
    let left = old.brokers().iter().find(|broker| new.named(broker.name()).is_none());
    let joined = new.brokers().iter().find(|broker| old.named(broker.name()).is_none());
    let cause = match (left, joined) {
        (Some(left), _) if routes.runs_unlisted(topic, left.name()) => "unlisted",
        (Some(_), _) => "broker-left",
        (None, Some(_)) => "broker-joined",
        (None, None) => "queues-changed",
    };
    let broker = left.or(joined).map(|broker| Excerpt::name(&**broker.name()).into_cow());
    tracing::warn!(
        event = "sharding_keys_moved", topic, broker = broker.as_deref(), %name_server, cause,
        queues_before = old.queues(), queues = new.queues(),
        "sharding keys move to other queues, so their order may be broken"
    );
}
