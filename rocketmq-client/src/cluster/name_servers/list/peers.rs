//! The addresses of name servers.

use std::sync::atomic::{AtomicUsize, Ordering};

use rocketmq_transport::Peer;

/// The addresses of name servers, and which of them is asked first.
#[derive(Debug, Default)]
pub(crate) struct NameServerPeers {
    peers: Box<[Peer]>,
    first: AtomicUsize,
}

impl NameServerPeers {
    /// Starts at a random peer, so that clients with the same list do not all query the same name server.
    pub(crate) fn new(peers: impl Into<Box<[Peer]>>) -> Self {
        let peers = peers.into();
        let first = fastrand::u64(..) % peers.len().max(1) as u64;
        Self { peers, first: AtomicUsize::new(usize::try_from(first).unwrap_or(0)) }
    }

    /// The addresses in the order of the list.
    pub(crate) fn all(&self) -> &[Peer] {
        &self.peers
    }

    /// The addresses, in the order in which they are asked.
    pub(crate) fn in_turn(&self) -> impl Iterator<Item = &Peer> {
        // Relaxed: only a hint.
        let (before, from) = self.peers.split_at(self.first.load(Ordering::Relaxed));
        from.iter().chain(before)
    }

    /// Records that `peer` responded, so that later lookups query it first.
    pub(crate) fn responded(&self, peer: &Peer) {
        if let Some(index) = self.peers.iter().position(|known| known == peer) {
            self.first.store(index, Ordering::Relaxed);
        }
    }

    /// Records that the response of `peer` did not help. If lookups started with it, they now start with the
    /// next peer.
    pub(crate) fn did_not_help(&self, peer: &Peer) {
        if let Some(index) = self.peers.iter().position(|known| known == peer) {
            let next = (index + 1) % self.peers.len();
            // Advance only once if concurrent lookups report the same peer.
            let _ = self.first.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_server_that_responded_last_is_the_first_until_it_does_not_help() {
        let list = NameServerPeers::new(["a:1", "b:2", "c:3"].map(|peer| peer.parse::<Peer>().unwrap()));
        let order = || list.in_turn().map(Peer::as_str).collect::<Vec<_>>();
        let [b, c, unknown] = ["b:2", "c:3", "x:1"].map(|peer| peer.parse().unwrap());
        list.responded(&b);
        list.responded(&unknown);
        assert_eq!(order(), ["b:2", "c:3", "a:1"]);
        for _ in 0..2 {
            list.did_not_help(&b);
            assert_eq!(order(), ["c:3", "a:1", "b:2"]);
        }
        list.did_not_help(&c);
        assert_eq!(order(), ["a:1", "b:2", "c:3"]);
    }
}
