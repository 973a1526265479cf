//! The entries of a list of name servers, as users write them.

use std::{fmt, str::FromStr};

use rocketmq_transport::{
    Peer, PeerError,
    text::{entries, without_http},
};

/// One entry of a list of name servers.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum NameServerAddress {
    /// `host:port` or `http://host:port`: one server, however many addresses its host has.
    One(Peer),
    /// `dns://host:port`: a server at each address of the host.
    Dns(Peer),
}

impl NameServerAddress {
    pub(crate) const fn peer(&self) -> &Peer {
        match self {
            Self::One(peer) | Self::Dns(peer) => peer,
        }
    }
}

impl FromStr for NameServerAddress {
    type Err = PeerError;

    fn from_str(text: &str) -> Result<Self, PeerError> {
        match text.split_once("://") {
            // gRPC writes such a name with three slashes.
            Some((scheme, name)) if scheme.eq_ignore_ascii_case("dns") => {
                name.strip_prefix('/').unwrap_or(name).parse().map(Self::Dns)
            }
            _ => without_http(text).parse().map(Self::One),
        }
    }
}

impl fmt::Display for NameServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::One(peer) => write!(f, "{peer}"),
            Self::Dns(name) => write!(f, "dns://{name}"),
        }
    }
}

impl fmt::Debug for NameServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// Reads entries that are separated by semicolons, commas or line breaks.
pub(crate) fn parse(list: &str) -> Result<Vec<NameServerAddress>, PeerError> {
    entries(list).map(str::parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_separated_by_semicolons_commas_or_line_breaks() {
        let entries = parse("a:1; http://b:2/,dns://c:3;\r\nDNS:///d:4\n").unwrap();
        assert_eq!(format!("{entries:?}"), "[a:1, b:2, dns://c:3, dns://d:4]");
    }
}
