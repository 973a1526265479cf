//! Remembers masters that have disappeared from a route but are still running.
//!
//! A restarted name server does not list a broker until the broker registers again. Consumers then give up
//! the broker's queues, and need its address to commit and unlock them first.

use std::{collections::BTreeMap, time::Duration};

use rocketmq_transport::{Peer, PendingRequestOwner, Transport};

use crate::protocol::route::TopicRoute;

/// The last known address of each unlisted master of one topic, by broker name.
///
/// An address is valid only while the connection from before the broker left the route stays open. A new
/// connection could reach another broker that has taken over the address, where a commit would skip messages.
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

/// How recently an unlisted broker must have responded to count as running. A running broker responds to a
/// heartbeat every 30 s, and name servers drop a silent broker after 120 s.
pub(super) const HEARD_WITHIN: Duration = Duration::from_secs(60);
