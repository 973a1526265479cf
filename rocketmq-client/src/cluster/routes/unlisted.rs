//! The masters that a route has lost, although they still run.
//!
//! A restarted name server lacks each broker until that broker has registered again. Consumers give up its queues then, and have to commit and
//! unlock them first.

use std::collections::BTreeMap;

use rocketmq_transport::{Peer, PendingRequestOwner, Transport};

use crate::protocol::route::TopicRoute;

/// The last address of each such master of one topic, by the name of its broker.
///
/// An address is valid only as long as the connection that it had when the broker left the route. A later connection could reach another broker
/// that has taken over the address, where a commit would skip messages.
#[derive(Debug, Default)]
pub(super) struct UnlistedMasters(BTreeMap<String, (Peer, PendingRequestOwner)>);

impl UnlistedMasters {
    /// Records that the route `new` replaces `old`.
    pub(super) fn update(&mut self, old: &TopicRoute, new: &TopicRoute, transport: &Transport) {
        self.0.retain(|name, (peer, generation)| {
            !new.lists(name) && transport.generation(peer) == Some(*generation)
        });
        for broker in &old.broker_datas {
            let name = &broker.broker_name;
            if new.lists(name) || !old.lists(name) || old.lacks_master(name) {
                continue;
            }
            if let Some(peer) = broker.master().and_then(|master| master.parse().ok())
                && let Some(generation) = transport.generation(&peer)
            {
                self.0.insert(name.clone(), (peer, generation));
            }
        }
    }

    pub(super) fn get(&self, broker: &str, transport: &Transport) -> Option<Peer> {
        let (peer, generation) = self.0.get(broker)?;
        (transport.generation(peer) == Some(*generation)).then(|| peer.clone())
    }
}
