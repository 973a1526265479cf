//! Announced addresses that only the neighbours of a broker can reach.

use std::{
    error::Error as _,
    fmt, io,
    net::{IpAddr, SocketAddr},
};

use rocketmq_transport::{ConnectError, Peer, Stage, TransportError, TransportErrorKind};

/// An address that a broker has announced and that could not be connected to. Its text begins with a semicolon and says how to change the address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AnnouncedAddress(pub(super) Peer);

impl fmt::Display for AnnouncedAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "; the broker announced {}, which may be reachable only in its own network: set brokerIP1 in the configuration of the broker, \
             or an address map in this client",
            self.0
        )
    }
}

/// Whether `error` is a failed dial to an address that is only valid within a network or a machine. If the peer was heard before, its
/// address is right, and it is down.
pub(super) fn is_unreachable(error: &TransportError) -> bool {
    error.stage() == Stage::Connect
        && error.last_heard().is_none()
        && error.peer().host().parse().is_ok_and(is_local)
        && match error.kind() {
            TransportErrorKind::ConnectFailed(source) | TransportErrorKind::BackingOff { source, .. } => {
                is_failed_dial(source)
            }
            TransportErrorKind::DeadlineExpired | TransportErrorKind::NotStarted => waits_for_peer(error),
            _ => false,
        }
}

fn is_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            address.is_private()
                || address.is_loopback()
                || address.is_link_local()
                || address.is_unspecified()
        }
        IpAddr::V6(address) => {
            address.is_unique_local()
                || address.is_loopback()
                || address.is_unicast_link_local()
                || address.is_unspecified()
        }
    }
}

/// Whether an unfinished dial waits for the peer itself, and not for a proxy or the end of a handshake.
fn waits_for_peer(error: &TransportError) -> bool {
    let Ok(address) = error.peer().as_str().parse::<SocketAddr>() else { return false };
    // The progress of a dial has the addresses that have not answered. Connectors of users may report none.
    error.source().is_none_or(|progress| progress.to_string().contains(&address.to_string()))
}

/// Whether nobody has accepted a connection. A handshake that failed shows that the address is right.
fn is_failed_dial(error: &io::Error) -> bool {
    let is_from_network = matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused
            | io::ErrorKind::TimedOut
            | io::ErrorKind::HostUnreachable
            | io::ErrorKind::NetworkUnreachable
    );
    is_from_network && error.get_ref().is_none_or(|inner| inner.is::<ConnectError>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_loopback_and_link_local_addresses_are_local() {
        for (address, expected) in [
            ("172.17.0.3", true),
            ("10.0.0.1", true),
            ("192.168.1.1", true),
            ("127.0.1.1", true),
            ("169.254.1.1", true),
            ("0.0.0.0", true),
            ("::1", true),
            ("fd00::3", true),
            ("fe80::1", true),
            ("::ffff:10.0.0.1", true),
            ("8.8.8.8", false),
            ("172.32.0.1", false),
            ("2001:db8::1", false),
        ] {
            assert_eq!(is_local(address.parse().unwrap()), expected, "{address}");
        }
    }

    #[test]
    fn a_failed_handshake_is_no_failed_dial() {
        for (error, expected) in [
            (io::ErrorKind::ConnectionRefused.into(), true),
            (io::ErrorKind::TimedOut.into(), true),
            (io::ErrorKind::AddrNotAvailable.into(), false),
            (io::Error::new(io::ErrorKind::TimedOut, "TLS"), false),
        ] {
            assert_eq!(is_failed_dial(&error), expected, "{error:?}");
        }
    }
}
