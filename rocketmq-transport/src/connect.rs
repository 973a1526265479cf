//! Connecting to a [`Peer`] over TCP, TLS or SOCKS5.
//!
//! A transport opens connections ("dials") with a [`Connector`], by default a [`TcpConnector`]. The TLS and
//! SOCKS5 connectors wrap another connector and require the `tls` (or `tls-no-provider`) and `socks5`
//! features respectively. A custom connector can return any [`Stream`].

mod addresses;
mod connector;
mod dialer;
mod error;
mod keep_alive;
mod lookups;
mod race;
mod resolver;
#[cfg(feature = "socks5")]
mod socks5;
mod tcp;
#[cfg(feature = "tls-no-provider")]
mod tls;
pub(crate) mod until;

pub use crate::io::{
    peer::{Peer, PeerError},
    stream::{Stream, WriteReport},
};

#[cfg(feature = "socks5")]
pub use self::socks5::{
    Destinations, Socks5ConfigError, Socks5Connector, Socks5Error, Socks5ErrorKind, Socks5Proxy,
};
#[cfg(all(feature = "tls", feature = "test-support"))]
pub(crate) use self::tls::AcceptAny;
#[cfg(feature = "tls-no-provider")]
pub use self::tls::{TlsConfig, TlsConfigError, TlsConnector};
pub use self::{
    connector::{Connecting, Connector, DialOptions, DialProgress},
    dialer::Dialer,
    error::{ConnectError, DialFailure},
    keep_alive::KeepAlive,
    resolver::{Resolver, Resolving},
    tcp::TcpConnector,
};
pub(crate) use self::{lookups::lookup_continues, until::until};
