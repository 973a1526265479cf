//! SOCKS5 errors.

use std::{io, time::Duration};

use tokio_socks::Error;

use crate::{error::excerpt::ErrorChain, io::peer::Peer};

/// The error returned for invalid SOCKS5 settings.
///
/// Requires the `socks5` feature.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Socks5ConfigError {
    /// A [`Destinations`](crate::Destinations) pattern is invalid.
    #[error("{text:?} is neither *, a network such as 10.0.0.0/8, an IP address nor a host name")]
    Destinations {
        /// The text, as an [`Excerpt`](crate::Excerpt).
        text: Box<str>,
    },
    /// The address of a proxy is invalid. The error does not contain it, because a password may be part of
    /// it.
    #[error("a SOCKS5 proxy is written as [user:password@]host:port: {reason}")]
    Proxy {
        /// The reason.
        reason: &'static str,
    },
    /// The user name or the password is empty, or longer than the protocol allows.
    #[error("a SOCKS5 user name and password must be 1 to 255 bytes each")]
    Credentials,
}

impl Socks5ConfigError {
    /// The stable error code: `RMQ-T11`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T11"
    }
}

/// The error returned when connecting through a SOCKS5 proxy fails.
///
/// Requires the `socks5` feature.
#[derive(Debug, thiserror::Error)]
#[error("the SOCKS5 proxy {proxy} {kind}{detail}")]
pub struct Socks5Error {
    proxy: Peer,
    kind: Socks5ErrorKind,
    /// Empty, or the cause after a colon.
    detail: String,
}

/// The kind of a [`Socks5Error`].
///
/// Requires the `socks5` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Socks5ErrorKind {
    /// Connecting to the proxy failed.
    #[error("cannot be reached")]
    Unreachable,
    /// The proxy requires a user name and a password, and none are set.
    #[error("requires a user name and a password")]
    CredentialsRequired,
    /// The proxy does not accept the user name or the password.
    #[error("does not accept the user name or the password")]
    WrongCredentials,
    /// The proxy supports neither password authentication nor unauthenticated connections.
    #[error("does not support password authentication")]
    AuthenticationNotSupported,
    /// The proxy reported an unspecified failure (reply 1).
    #[error("reports a general failure")]
    GeneralFailure,
    /// The rules of the proxy do not allow connections to the peer (reply 2).
    #[error("does not allow connections to the peer")]
    NotAllowed,
    /// The proxy cannot reach the network of the peer (reply 3).
    #[error("cannot reach the network of the peer")]
    NetworkUnreachable,
    /// The proxy cannot reach the peer, or cannot resolve its name (reply 4).
    #[error("cannot reach the host of the peer")]
    HostUnreachable,
    /// The peer refused the proxy's connection (reply 5).
    #[error("was refused by the peer")]
    ConnectionRefused,
    /// The TTL expired between the proxy and the peer (reply 6).
    #[error("cannot reach the peer before the TTL expires")]
    TtlExpired,
    /// The proxy does not support the `CONNECT` command (reply 7).
    #[error("does not support connections")]
    CommandNotSupported,
    /// The proxy does not support the peer's address type: host name, IPv4 or IPv6 (reply 8).
    #[error("does not support the peer's address type")]
    AddressTypeNotSupported,
    /// The proxy's response is not valid SOCKS5.
    #[error("sent a response that is not valid SOCKS5")]
    NotSocks5,
    /// The proxy has closed the connection without a complete response, as OpenSSH does if it cannot reach
    /// the peer.
    #[error("has closed the connection, it may be unable to reach the peer")]
    Closed,
    /// The proxy did not respond in time.
    #[error("did not respond in time")]
    TimedOut,
    /// The connection to the proxy has failed.
    #[error("has lost the connection")]
    Failed,
}

impl Socks5ErrorKind {
    /// The stable error code: `RMQ-T06`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T06"
    }
}

impl Socks5Error {
    pub(super) fn unreachable(proxy: &Peer, error: &io::Error) -> Self {
        Self::with_detail(proxy, Socks5ErrorKind::Unreachable, format!(": {}", ErrorChain::new(error)))
    }

    pub(super) fn timed_out(proxy: &Peer, after: Duration) -> Self {
        Self::with_detail(proxy, Socks5ErrorKind::TimedOut, format!(": {} ms", after.as_millis()))
    }

    /// Converts a `tokio-socks` error. `has_credentials` says whether the proxy was offered a password.
    pub(super) fn new(proxy: &Peer, error: &Error, has_credentials: bool) -> Self {
        let detail = match error {
            Error::Io(error) if error.kind() != io::ErrorKind::UnexpectedEof => format!(": {error}"),
            _ => String::new(),
        };
        Self::with_detail(proxy, kind_of(error, has_credentials), detail)
    }

    fn with_detail(proxy: &Peer, kind: Socks5ErrorKind, detail: String) -> Self {
        Self { proxy: proxy.clone(), kind, detail }
    }

    /// The kind.
    #[must_use]
    pub const fn kind(&self) -> Socks5ErrorKind {
        self.kind
    }

    /// The address of the proxy.
    #[must_use]
    pub const fn proxy(&self) -> &Peer {
        &self.proxy
    }

    /// The stable error code: `RMQ-T06`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T06"
    }
}

fn kind_of(error: &Error, has_credentials: bool) -> Socks5ErrorKind {
    match error {
        Error::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => Socks5ErrorKind::Closed,
        Error::Io(_) => Socks5ErrorKind::Failed,
        Error::NoAcceptableAuthMethods if has_credentials => Socks5ErrorKind::AuthenticationNotSupported,
        Error::NoAcceptableAuthMethods | Error::AuthorizationRequired => Socks5ErrorKind::CredentialsRequired,
        Error::PasswordAuthFailure(_) => Socks5ErrorKind::WrongCredentials,
        Error::GeneralSocksServerFailure => Socks5ErrorKind::GeneralFailure,
        Error::ConnectionNotAllowedByRuleset => Socks5ErrorKind::NotAllowed,
        Error::NetworkUnreachable => Socks5ErrorKind::NetworkUnreachable,
        Error::HostUnreachable => Socks5ErrorKind::HostUnreachable,
        Error::ConnectionRefused => Socks5ErrorKind::ConnectionRefused,
        Error::TtlExpired => Socks5ErrorKind::TtlExpired,
        Error::CommandNotSupported => Socks5ErrorKind::CommandNotSupported,
        Error::AddressTypeNotSupported => Socks5ErrorKind::AddressTypeNotSupported,
        // `tokio-socks` has a separate error for each kind of malformed response.
        _ => Socks5ErrorKind::NotSocks5,
    }
}

impl From<Socks5Error> for io::Error {
    fn from(error: Socks5Error) -> Self {
        let kind = match error.kind {
            Socks5ErrorKind::TimedOut => io::ErrorKind::TimedOut,
            Socks5ErrorKind::Closed => io::ErrorKind::ConnectionReset,
            Socks5ErrorKind::ConnectionRefused => io::ErrorKind::ConnectionRefused,
            Socks5ErrorKind::NetworkUnreachable => io::ErrorKind::NetworkUnreachable,
            Socks5ErrorKind::HostUnreachable => io::ErrorKind::HostUnreachable,
            Socks5ErrorKind::NotAllowed
            | Socks5ErrorKind::CredentialsRequired
            | Socks5ErrorKind::WrongCredentials => io::ErrorKind::PermissionDenied,
            Socks5ErrorKind::NotSocks5 => io::ErrorKind::InvalidData,
            _ => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}
