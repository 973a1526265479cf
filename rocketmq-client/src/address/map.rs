//! Parsing and applying the address map.

use std::{
    collections::{HashMap, hash_map::Entry},
    net::IpAddr,
    str::FromStr,
};

use rocketmq_transport::{Excerpt, Peer, PeerError, text::entries};

/// Replacements for announced addresses, from entries such as `172.17.0.3:10911=localhost:10911`. An entry
/// without ports matches all ports of a host, and replaces only the host. An entry with ports takes
/// precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AddressMap(HashMap<Key, Address>);

/// A host in its shortest form, and its port. Without a port, all ports of the host.
type Key = (Box<str>, Option<u16>);

/// One side of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Address {
    /// The port is a placeholder (1) unless `has_port` is set.
    peer: Peer,
    has_port: bool,
}

/// An invalid entry in the [address map](crate::ClientBuilder::address_map).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{:?} in the address map {reason}", Excerpt::name(entry))]
pub struct AddressMapError {
    entry: Box<str>,
    reason: Reason,
}

impl AddressMapError {
    /// The stable identifier of the failure: `RMQ-C15`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-C15"
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Reason {
    #[error("is not announced=reachable, such as 172.17.0.3:10911=localhost:10911")]
    NoPair,
    #[error("has an invalid address: {0}")]
    Address(PeerError),
    #[error("has a port on one side only")]
    OnePort,
    #[error("replaces an address that another entry replaces, too")]
    Duplicate,
}

impl AddressMap {
    /// The address at which the peer that announces `announced` can be reached. `None` if the map has no
    /// entry for it.
    pub(super) fn get(&self, announced: &Peer) -> Option<Peer> {
        let host = normalized(announced.host());
        let port = announced.port();
        if let Some(reachable) = self.0.get(&(host.clone(), Some(port))) {
            return Some(reachable.peer.clone());
        }
        let reachable = self.0.get(&(host, None))?;
        let (host, _) = reachable.peer.as_str().rsplit_once(':')?;
        format!("{host}:{port}").parse().ok()
    }

    /// Whether [`get`](Self::get) may have returned `peer`.
    pub(super) fn replaces_by(&self, peer: &Peer) -> bool {
        self.0.values().any(|reachable| {
            if reachable.has_port { reachable.peer == *peer } else { reachable.peer.host() == peer.host() }
        })
    }
}

impl FromStr for AddressMap {
    type Err = AddressMapError;

    /// Reads entries that are separated by semicolons, commas or line breaks.
    fn from_str(list: &str) -> Result<Self, AddressMapError> {
        let mut map = HashMap::new();
        for entry in entries(list) {
            let invalid = |reason| AddressMapError { entry: Excerpt::name(entry).into_cow().into(), reason };
            let (announced, reachable) = entry.split_once('=').ok_or_else(|| invalid(Reason::NoPair))?;
            let parse = |text: &str| text.trim().parse::<Address>().map_err(Reason::Address);
            let announced = parse(announced).map_err(invalid)?;
            let reachable = parse(reachable).map_err(invalid)?;
            if announced.has_port != reachable.has_port {
                return Err(invalid(Reason::OnePort));
            }
            match map.entry(announced.key()) {
                Entry::Vacant(vacant) => drop(vacant.insert(reachable)),
                Entry::Occupied(_) => return Err(invalid(Reason::Duplicate)),
            }
        }
        Ok(Self(map))
    }
}

impl Address {
    fn key(&self) -> Key {
        (normalized(self.peer.host()), self.has_port.then_some(self.peer.port()))
    }
}

impl FromStr for Address {
    type Err = PeerError;

    fn from_str(text: &str) -> Result<Self, PeerError> {
        match text.parse() {
            Ok(peer) => Ok(Self { peer, has_port: true }),
            // If the text is invalid both with and without a port, the first error is the more helpful.
            Err(error) => match format!("{text}:1").parse() {
                Ok(peer) => Ok(Self { peer, has_port: false }),
                Err(_) => Err(error),
            },
        }
    }
}

/// Normalizes a host for comparison. Brokers write IPv6 addresses in full, while people abbreviate them.
fn normalized(host: &str) -> Box<str> {
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().to_string().into(),
        Err(_) => host.to_ascii_lowercase().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(list: &str) -> AddressMap {
        list.parse().expect(list)
    }

    #[test]
    fn an_entry_is_for_an_address_or_for_all_ports_of_a_host() {
        let map = map("172.17.0.3:10911=localhost:20911; 172.17.0.3=gateway, Broker.internal=[::1]; \
            [fd00:0:0:0:0:0:0:3]:10911=[::1]:30911;");
        for (announced, reachable) in [
            ("172.17.0.3:10911", Some("localhost:20911")),
            ("172.17.0.3:10909", Some("gateway:10909")),
            ("172.17.0.4:10911", None),
            ("broker.INTERNAL:10911", Some("[::1]:10911")),
            ("[fd00::3]:10911", Some("[::1]:30911")),
            ("[fd00::3]:10912", None),
        ] {
            let translated = map.get(&announced.parse().unwrap());
            assert_eq!(translated.as_ref().map(Peer::as_str), reachable, "{announced}");
        }
    }

    #[test]
    fn the_map_is_applied_once_so_that_addresses_can_be_swapped() {
        let map = map("a:1=b:1; b:1=a:1; c=c");
        for (announced, reachable) in [("a:1", "b:1"), ("b:1", "a:1"), ("c:7", "c:7")] {
            assert_eq!(map.get(&announced.parse().unwrap()).unwrap().as_str(), reachable);
        }
    }

    #[test]
    fn an_address_from_the_map_is_known_as_such() {
        let map = map("a:1=10.0.0.1:2; b=10.0.0.3");
        for (peer, is_from_map) in
            [("10.0.0.1:2", true), ("10.0.0.1:1", false), ("10.0.0.3:7", true), ("a:1", false)]
        {
            assert_eq!(map.replaces_by(&peer.parse().unwrap()), is_from_map, "{peer}");
        }
    }

    #[test]
    fn an_entry_that_cannot_be_used_is_named_with_the_reason() {
        for (list, error) in [
            (
                "a:1=b:1;a:2",
                r#""a:2" in the address map is not announced=reachable, such as 172.17.0.3:10911=localhost:10911"#,
            ),
            (
                "172.17.0.3:10911=localhost",
                r#""172.17.0.3:10911=localhost" in the address map has a port on one side only"#,
            ),
            ("a=b:1", r#""a=b:1" in the address map has a port on one side only"#),
            (
                "a:1=b:1,A:1=c:1",
                r#""A:1=c:1" in the address map replaces an address that another entry replaces, too"#,
            ),
            (
                "::1=[::1]",
                r#""::1=[::1]" in the address map has an invalid address: "::1" is not host:port: an IPv6 address needs brackets and a port, as in [::1]:9876"#,
            ),
            (
                "a:1=b:x",
                r#""a:1=b:x" in the address map has an invalid address: "b:x" is not host:port: the port is not a number"#,
            ),
            (
                "=b:1",
                r#""=b:1" in the address map has an invalid address: "" is not host:port: the port is missing"#,
            ),
        ] {
            assert_eq!(list.parse::<AddressMap>().expect_err(list).to_string(), error);
        }
    }
}
