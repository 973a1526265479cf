//! Snapshots of a transport's resource usage.

use std::collections::HashMap;

use crate::{
    core::{budget::Used, pending::Counters},
    io::peer::Peer,
};

/// The requests and bytes in use at each admission level, with per-peer counters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// Data requests and long polls of all peers, and bytes retained outside of requests.
    pub client: Used,
    /// Every recently used peer. A peer is evicted after
    /// [`max_peer_idle`](crate::TransportConfig::max_peer_idle) without use.
    pub peers: Vec<PeerUsage>,
    /// The counters of evicted peers, so that sums over all peers never decrease.
    pub forgotten: Counters,
}

impl Usage {
    /// Whether nothing is in flight, retained or remembered.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.client.is_idle() && self.peers.iter().all(PeerUsage::is_idle)
    }

    /// Adds the usage of `other` connections of the same transport, so that each peer has one entry. The
    /// client level already includes them.
    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.forgotten.add(other.forgotten);
        let mut others: HashMap<_, _> =
            other.peers.into_iter().map(|usage| (usage.peer.clone(), usage)).collect();
        for usage in &mut self.peers {
            if let Some(other) = others.remove(&usage.peer) {
                usage.add(&other);
            }
        }
        self.peers.extend(others.into_values());
        self
    }
}

/// The usage of one peer, over its ordinary, [bulk](crate::Transport::bulk) and
/// [dedicated](crate::Transport::dedicated) connections.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerUsage {
    /// The peer, as configured.
    pub peer: Peer,
    /// The number of open connections, including those that are draining.
    pub connections: usize,
    /// Data requests and long polls.
    pub used: Used,
    /// Control requests, which are charged at no other level.
    pub control: Used,
    /// Data requests.
    pub data: Used,
    /// Long polls.
    pub long_poll: Used,
    /// Requests that are assigned to a connection and whose callers are still waiting.
    pub pending: u64,
    /// Pending requests whose first byte has not been written.
    pub queued: u64,
    /// Abandoned requests that are remembered for their late responses.
    pub tombstones: u64,
    /// The number of peer-initiated requests that were dropped because there is no handler or its limit was
    /// reached, or whose response was dropped because the peer is not reading.
    pub dropped_peer_requests: u64,
    /// The number of responses that were matched to a request that had already timed out or been cancelled.
    pub late: u64,
    /// The number of responses that matched neither a pending nor a remembered request.
    pub unsolicited: u64,
}

impl PeerUsage {
    /// Whether nothing is in use. Open connections and counters do not matter.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let Self { used, control, data, long_poll, pending, queued, tombstones, .. } = self;
        [used, control, data, long_poll].into_iter().all(Used::is_idle)
            && [pending, queued, tombstones] == [&0; 3]
    }

    fn add(&mut self, other: &Self) {
        for (sum, used) in [
            (&mut self.used, other.used),
            (&mut self.control, other.control),
            (&mut self.data, other.data),
            (&mut self.long_poll, other.long_poll),
        ] {
            sum.requests += used.requests;
            sum.bytes += used.bytes;
        }
        self.connections += other.connections;
        self.pending += other.pending;
        self.queued += other.queued;
        self.tombstones += other.tombstones;
        self.dropped_peer_requests += other.dropped_peer_requests;
        self.late += other.late;
        self.unsolicited += other.unsolicited;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_count_anywhere_makes_a_usage_busy() {
        let used = Used { requests: 0, bytes: 1 };
        let idle = PeerUsage {
            peer: "peer:1".parse().unwrap(),
            connections: 1,
            used: Used::default(),
            control: Used::default(),
            data: Used::default(),
            long_poll: Used::default(),
            pending: 0,
            queued: 0,
            tombstones: 0,
            dropped_peer_requests: 1,
            late: 1,
            unsolicited: 1,
        };
        let usage = |client, peer: PeerUsage| Usage {
            client,
            peers: vec![idle.clone(), peer],
            forgotten: Counters { dropped_peer_requests: 1, late: 1, unsolicited: 1 },
        };
        assert!(usage(Used::default(), idle.clone()).is_idle());
        assert!(!usage(used, idle.clone()).is_idle());
        for busy in [
            PeerUsage { used, ..idle.clone() },
            PeerUsage { control: used, ..idle.clone() },
            PeerUsage { data: used, ..idle.clone() },
            PeerUsage { long_poll: used, ..idle.clone() },
            PeerUsage { pending: 1, ..idle.clone() },
            PeerUsage { queued: 1, ..idle.clone() },
            PeerUsage { tombstones: 1, ..idle.clone() },
        ] {
            assert!(!usage(Used::default(), busy).is_idle());
        }
    }
}
