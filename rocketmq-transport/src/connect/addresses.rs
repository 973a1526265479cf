//! The order in which the addresses of a host are dialled.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
};

use tokio::time::Instant;

use crate::{
    core::sync::Mutex,
    io::peer::{Peer, PeerHash},
};

/// The resolved addresses without duplicates, with IPv4 and IPv6 alternating, beginning with the family of
/// the first (RFC 8305, section 4).
pub(super) fn interleave(resolved: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let mut distinct = Vec::new();
    for address in resolved.into_iter().map(canonical) {
        if distinct.len() < MAX_ADDRESSES && !distinct.contains(&address) {
            distinct.push(address);
        }
    }
    let count = distinct.len();
    let v4_first = distinct.first().is_some_and(SocketAddr::is_ipv4);
    let (first, second): (Vec<_>, Vec<_>) =
        distinct.into_iter().partition(|address| address.is_ipv4() == v4_first);
    let mut first = first.into_iter();
    let mut second = second.into_iter();
    let mut order = Vec::with_capacity(count);
    while order.len() < count {
        order.extend(first.next().into_iter().chain(second.next()));
    }
    order
}

/// Rotates `order` so that it starts after the address to `avoid`, or else with `preferred`, if those
/// addresses are present.
pub(super) fn rotate(order: &mut [SocketAddr], preferred: Option<SocketAddr>, avoid: Option<SocketAddr>) {
    let position = |wanted: Option<SocketAddr>| order.iter().position(|address| Some(*address) == wanted);
    let start = position(avoid).map(|avoided| avoided + 1).or_else(|| position(preferred));
    order.rotate_left(start.unwrap_or(0));
}

/// Converts an IPv4-mapped IPv6 address to the IPv4 address, which works without IPv6.
fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::new(ip.into(), address.port()),
        IpAddr::V6(_) => address,
    }
}

/// The address to dial first for each peer. Covers the [`MAX_PEERS`] most recent peers with several
/// addresses.
#[derive(Debug, Default)]
pub(super) struct PreferredAddresses(Mutex<HashMap<Peer, PreferredAddress, PeerHash>>);

#[derive(Clone, Copy, Debug)]
struct PreferredAddress {
    address: SocketAddr,
    set_at: Instant,
}

impl PreferredAddresses {
    pub(super) fn get(&self, peer: &Peer) -> Option<SocketAddr> {
        self.0.lock().get(peer).map(|preferred| preferred.address)
    }

    /// Sets the address for `peer`. `None` removes it, and the next dial starts with the first address of the
    /// resolver.
    pub(super) fn set(&self, peer: &Peer, address: Option<SocketAddr>, now: Instant) {
        let mut addresses = self.0.lock();
        let Some(address) = address else {
            addresses.remove(peer);
            return;
        };
        addresses.insert(peer.clone(), PreferredAddress { address, set_at: now });
        if addresses.len() > MAX_PEERS {
            let oldest = addresses.iter().min_by_key(|(_, preferred)| preferred.set_at);
            let oldest = oldest.map(|(peer, _)| peer.clone());
            oldest.and_then(|oldest| addresses.remove(&oldest));
        }
    }
}

/// Maximum addresses of one peer that are dialled.
const MAX_ADDRESSES: usize = 128;
/// Maximum peers with a preferred address.
const MAX_PEERS: usize = 1_024;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn addresses(texts: &[&str]) -> Vec<SocketAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn address_families_alternate_starting_with_the_first() {
        for (resolved, order) in [
            (
                &["[::1]:1", "[::2]:1", "[::3]:1", "1.1.1.1:1"][..],
                &["[::1]:1", "1.1.1.1:1", "[::2]:1", "[::3]:1"][..],
            ),
            (&["1.1.1.1:1", "1.1.1.2:1", "[::1]:1"], &["1.1.1.1:1", "[::1]:1", "1.1.1.2:1"]),
            (&["1.1.1.1:1"], &["1.1.1.1:1"]),
            (&[], &[]),
        ] {
            assert_eq!(interleave(addresses(resolved)), addresses(order));
        }
    }

    #[test]
    fn duplicate_and_ipv4_mapped_addresses_are_tried_once() {
        let resolved = addresses(&["[::ffff:1.1.1.1]:1", "1.1.1.1:1", "1.1.1.1:2", "[::1]:1", "[::1]:1"]);
        assert_eq!(interleave(resolved), addresses(&["1.1.1.1:1", "[::1]:1", "1.1.1.1:2"]));
        let many = (0..100_000u32).map(|bits| SocketAddr::new(IpAddr::from(bits.to_be_bytes()), 1));
        assert_eq!(interleave(many.collect()).len(), MAX_ADDRESSES);
    }

    #[test]
    fn a_dial_starts_after_the_address_to_avoid_or_with_the_last_one_that_worked() {
        let [a, b, c, gone] =
            ["1.1.1.1:1", "1.1.1.2:1", "1.1.1.3:1", "1.1.1.4:1"].map(|text| text.parse().unwrap());
        for (preferred, avoid, order) in [
            (None, None, [a, b, c]),
            (Some(b), None, [b, c, a]),
            (Some(gone), Some(gone), [a, b, c]),
            (Some(a), Some(a), [b, c, a]),
            (Some(a), Some(c), [a, b, c]),
        ] {
            let mut rotated = [a, b, c];
            rotate(&mut rotated, preferred, avoid);
            assert_eq!(rotated, order, "preferred {preferred:?}, avoid {avoid:?}");
        }
        rotate(&mut [], Some(a), None);
    }

    #[test]
    fn only_the_latest_thousand_names_are_remembered() {
        let addresses = PreferredAddresses::default();
        let now = Instant::now();
        let peer = |number: u64| -> Peer { format!("broker-{number}:1").parse().unwrap() };
        let address = "1.1.1.1:1".parse().unwrap();
        for number in 0..10_000 {
            addresses.set(&peer(number), Some(address), now + Duration::from_millis(number));
        }
        assert_eq!(addresses.0.lock().len(), MAX_PEERS);
        assert_eq!((addresses.get(&peer(0)), addresses.get(&peer(9_999))), (None, Some(address)));
        addresses.set(&peer(9_999), None, now);
        assert_eq!(addresses.get(&peer(9_999)), None);
    }
}
