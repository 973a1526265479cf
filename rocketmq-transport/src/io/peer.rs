//! The address of a peer.

use std::{
    fmt,
    hash::{BuildHasherDefault, DefaultHasher, Hash, Hasher},
    net::{Ipv6Addr, SocketAddr},
    str::FromStr,
    sync::Arc,
};

use crate::error::excerpt::{Excerpt, needs_escape};

/// A remote address as configured: `host:port`. The host is a name, an IPv4 address, or an IPv6 address in
/// brackets. Cheap to clone.
///
/// A scheme such as `http://` is not allowed. The address is safe to log: a host is at most 253 bytes long
/// and contains no invisible characters.
///
/// # Examples
///
/// ```
/// use rocketmq_transport::Peer;
///
/// let peer: Peer = "broker-a.example:10911".parse()?;
/// assert_eq!((peer.host(), peer.port()), ("broker-a.example", 10911));
/// assert!("broker-a.example".parse::<Peer>().is_err());
/// # Ok::<(), rocketmq_transport::PeerError>(())
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// The address, followed by the name from which it was resolved, if any. One string for both keeps the
    /// type small.
    text: Arc<str>,
    port: u16,
    /// The length of the address in `text`.
    address_len: u16,
    /// The hash of the text. It is computed once, because each call looks its peer up.
    hash: u64,
}

impl Peer {
    fn new(address: &str, port: u16, name: &str) -> Self {
        let address_len = u16::try_from(address.len()).expect("the length of a host is limited");
        let text: Arc<str> = if name.is_empty() { address.into() } else { [address, name].concat().into() };
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        Self { text, port, address_len, hash: hasher.finish() }
    }

    /// The peer at `address`, which is one of the addresses of this peer's host. It is dialled and displayed
    /// as that address, and keeps the [`server_name`](Self::server_name). It is therefore not equal to the
    /// peer that is made from the address alone.
    ///
    /// # Examples
    ///
    /// ```
    /// let service: rocketmq_transport::Peer = "namesrv.example:9876".parse()?;
    /// let pod = service.at("10.0.0.1:9876".parse()?);
    /// assert_eq!((pod.as_str(), pod.server_name()), ("10.0.0.1:9876", "namesrv.example"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn at(&self, address: SocketAddr) -> Self {
        Self::new(&address.to_string(), address.port(), self.server_name())
    }

    /// The name that the peer's TLS certificate must have: the host, or for a peer from [`at`](Self::at), the
    /// host that was resolved.
    #[must_use]
    pub fn server_name(&self) -> &str {
        match &self.text[usize::from(self.address_len)..] {
            "" => self.host(),
            name => name,
        }
    }

    /// The host without brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        let host = self.as_str().rsplit_once(':').map_or("", |(host, _)| host);
        host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
    }

    /// The port, never 0.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// The address as configured.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text[..usize::from(self.address_len)]
    }
}

impl Hash for Peer {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

/// A map hasher that reuses a peer's precomputed hash.
pub(crate) type PeerHash = BuildHasherDefault<PeerHasher>;

#[derive(Default)]
pub(crate) struct PeerHasher(u64);

impl Hasher for PeerHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("a peer hashes as one number");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl FromStr for Peer {
    type Err = PeerError;

    fn from_str(text: &str) -> Result<Self, PeerError> {
        match parse_port(text) {
            Ok(port) => Ok(Self::new(text, port, "")),
            Err(reason) => Err(PeerError { text: Excerpt::name(text).into_cow().into(), reason }),
        }
    }
}

/// The port of a valid address. An error says how to correct the address.
fn parse_port(text: &str) -> Result<u16, &'static str> {
    if text.contains("://") {
        return Err("it has a scheme; write host and port alone");
    }
    if text.contains(char::is_whitespace) {
        return Err("it contains whitespace; several addresses are separated by ; or ,");
    }
    if text.contains([';', ',']) {
        return Err("one address is expected, not a list separated by ; or ,");
    }
    if text.contains('|') {
        return Err("it contains |; several addresses are separated by ; or ,");
    }
    if text.parse::<Ipv6Addr>().is_ok() {
        return Err(BARE_IPV6);
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, port),
        None if text.parse::<u16>().is_ok() => return Err("the host is missing"),
        _ => return Err("the port is missing"),
    };
    check_host(host)?;
    if port.is_empty() {
        return Err("the port is missing");
    }
    if !port.bytes().all(|digit| digit.is_ascii_digit()) {
        return Err("the port is not a number");
    }
    let port = Some(port).filter(|port| port.len() <= 5).and_then(|port| port.parse().ok());
    port.filter(|port| *port > 0).ok_or("the port is not between 1 and 65535")
}

fn check_host(host: &str) -> Result<(), &'static str> {
    if let Some(address) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        let address = address.parse::<Ipv6Addr>();
        return address.map(drop).map_err(|_| "the brackets do not contain an IPv6 address");
    }
    if host.is_empty() {
        return Err("the host is missing");
    }
    if host.parse::<Ipv6Addr>().is_ok() {
        return Err(BARE_IPV6);
    }
    if host.contains(':') {
        return Err("it has more than one colon");
    }
    if host.len() > MAX_HOST_LEN {
        return Err("the host is longer than 253 bytes");
    }
    let is_allowed = |character: char| match character.is_ascii() {
        true => character.is_ascii_alphanumeric() || matches!(character, '-' | '.' | '_'),
        false => !needs_escape(character),
    };
    if host.chars().all(is_allowed) { Ok(()) } else { Err("the host contains an invalid character") }
}

impl From<SocketAddr> for Peer {
    fn from(address: SocketAddr) -> Self {
        Self::new(&address.to_string(), address.port(), "")
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The error returned when a string is not a valid `host:port`. It contains an [`Excerpt`] of the string and
/// explains how to correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{:?} is not host:port: {reason}", Excerpt::name(text))]
pub struct PeerError {
    text: Box<str>,
    reason: &'static str,
}

impl PeerError {
    /// The reason without the text, which may contain a password.
    #[cfg(feature = "socks5")]
    pub(crate) const fn reason(&self) -> &'static str {
        self.reason
    }

    /// The stable error code: `RMQ-T11`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T11"
    }
}

const BARE_IPV6: &str = "an IPv6 address needs brackets and a port, as in [::1]:9876";
/// The maximum length of a host name in bytes (RFC 1035).
const MAX_HOST_LEN: usize = 253;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_invalid_part_of_an_address() {
        for (text, reason) in [
            ("host", "port is missing"),
            (":1", "host is missing"),
            ("h:0", "between 1 and 65535"),
            ("h:65536", "between 1 and 65535"),
            ("h:0000000001", "between 1 and 65535"),
            ("h:", "port is missing"),
            ("h:+1", "not a number"),
            ("h:x", "not a number"),
            ("http://h:1", "has a scheme; write host and port alone"),
            ("a b:1", "contains whitespace; several addresses are separated by ; or ,"),
            ("h:1\n", "contains whitespace"),
            ("a:1 b:2", "contains whitespace; several addresses are separated by ; or ,"),
            ("a:1|b:2", "it contains |; several addresses are separated by ; or ,"),
            ("a:1;b:2", "one address is expected"),
            ("a:1:2", "more than one colon"),
            ("a/b:1", "invalid character"),
            ("a\u{202e}b:1", "invalid character"),
            (&format!("{}:1", "h".repeat(254)), "longer than 253 bytes"),
            ("::1", "needs brackets and a port, as in [::1]:9876"),
            ("::1:80", "needs brackets"),
            ("fe80::1:2:3:4:9876", "needs brackets"),
            ("[::1]", "port is missing"),
            ("[::g]:80", "do not contain an IPv6"),
        ] {
            let error = text.parse::<Peer>().expect_err(text).to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
        let peer: Peer = "[::1]:80".parse().expect("a bracketed IPv6 address");
        assert_eq!((peer.host(), peer.port(), peer.as_str()), ("::1", 80, "[::1]:80"));
    }
}
