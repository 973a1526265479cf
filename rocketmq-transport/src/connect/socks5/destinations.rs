//! Patterns that select the peers to which a proxy rule applies.

use std::{net::IpAddr, str::FromStr};

use ipnet::IpNet;

use super::error::Socks5ConfigError;
use crate::{config::text::trim, error::excerpt::Excerpt, io::peer::Peer};

/// A pattern that selects the peers for a [`Socks5Connector`](crate::Socks5Connector) rule.
///
/// Requires the `socks5` feature.
///
/// | text | peers |
/// |---|---|
/// | `*` | all |
/// | `10.0.0.0/8`, `fd00::/8` | those with an IP address in this network |
/// | `10.0.0.1`, `fd00::1` | those with this IP address |
/// | `broker.example.com` | those with this host name |
/// | `*.example.com` | those whose host name ends in `.example.com` |
///
/// Host names are not resolved, so a peer given by name never matches a network.
///
/// # Examples
///
/// ```
/// use rocketmq_transport::Destinations;
///
/// let offices: Destinations = "10.0.0.0/8".parse()?;
/// assert!(offices.contains(&"10.1.2.3:10911".parse().unwrap()));
/// assert!("10.0.0.0/40".parse::<Destinations>().is_err());
/// # Ok::<(), rocketmq_transport::Socks5ConfigError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destinations(Pattern);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Pattern {
    All,
    Network(IpNet),
    /// A host name in lower case.
    Host(Box<str>),
    /// A lower-case domain suffix, including its leading dot.
    Domain(Box<str>),
}

impl Destinations {
    /// Whether `peer` matches the pattern. The port is ignored.
    #[must_use]
    pub fn contains(&self, peer: &Peer) -> bool {
        let host = peer.host();
        let address = || host.parse::<IpAddr>().map(|address| address.to_canonical());
        match &self.0 {
            Pattern::All => true,
            Pattern::Network(network) => address().is_ok_and(|address| network.contains(&address)),
            Pattern::Host(name) => host.eq_ignore_ascii_case(name),
            Pattern::Domain(end) => host.to_ascii_lowercase().ends_with(&**end),
        }
    }
}

impl FromStr for Destinations {
    type Err = Socks5ConfigError;

    fn from_str(text: &str) -> Result<Self, Socks5ConfigError> {
        let invalid = || Socks5ConfigError::Destinations { text: Excerpt::name(text).into_cow().into() };
        let text = trim(text);
        if text == "*" {
            return Ok(Self(Pattern::All));
        }
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(Self(Pattern::Network(address.to_canonical().into())));
        }
        if text.contains('/') {
            return text.parse().map(|network| Self(Pattern::Network(network))).map_err(|_| invalid());
        }
        let name = text.strip_prefix("*.").unwrap_or(text);
        // A name that is valid in an address. An IPv6 address has neither brackets nor a port here.
        if name.contains([':', '[']) || format!("{name}:1").parse::<Peer>().is_err() {
            return Err(invalid());
        }
        let name = name.to_ascii_lowercase();
        Ok(Self(if text.starts_with("*.") {
            Pattern::Domain(format!(".{name}").into())
        } else {
            Pattern::Host(name.into())
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_contain_addresses_and_names_contain_hosts() {
        for (destinations, inside, outside) in [
            ("*", &["10.0.0.1:1", "[::1]:1", "a:1"][..], &[][..]),
            ("10.0.0.0/8", &["10.9.9.9:1", "[::ffff:10.0.0.1]:1"], &["11.0.0.1:1", "[::1]:1", "ten:1"]),
            ("0.0.0.0/0", &["10.9.9.9:1"], &["[::1]:1", "a:1"]),
            ("fd00::/8", &["[fd12::1]:1"], &["[fe80::1]:1", "10.0.0.1:1"]),
            ("::1", &["[::1]:1", "[0:0::1]:2"], &["[::2]:1"]),
            ("127.0.0.1", &["127.0.0.1:7"], &["127.0.0.2:7", "localhost:7"]),
            ("Broker.example", &["broker.EXAMPLE:1"], &["a.broker.example:1"]),
            ("*.Example", &["a.example:1", "a.b.EXAMPLE:1"], &["example:1", "anexample:1"]),
        ] {
            let parsed: Destinations = destinations.parse().unwrap();
            let contains = |peer: &&str| parsed.contains(&peer.parse().unwrap());
            assert!(inside.iter().all(contains), "{destinations}");
            assert!(!outside.iter().any(contains), "{destinations}");
        }
    }

    #[test]
    fn an_invalid_text_is_named_in_the_error() {
        for text in ["", "*.", "**", "a b", "10.0.0.0/33", "10.0.0/8", "a/8", "a:1", "[::1]", "10.0.0.1:1"] {
            let error = text.parse::<Destinations>().expect_err(text).to_string();
            assert_eq!(
                error,
                format!("{text:?} is neither *, a network such as 10.0.0.0/8, an IP address nor a host name")
            );
        }
    }
}
