//! Errors of the default connector.

use std::{
    error::Error,
    fmt::{self, Display},
    io,
    net::SocketAddr,
    time::Duration,
};

use crate::{
    error::excerpt::{ErrorChain, Excerpt},
    io::peer::Peer,
};

/// Why a [`TcpConnector`](crate::TcpConnector) failed to connect. Retrieve it from the returned [`io::Error`]
/// with [`io::Error::get_ref`].
#[non_exhaustive]
pub enum ConnectError {
    /// The name resolution failed or timed out.
    Resolve {
        /// The peer.
        peer: Peer,
        /// The error of the resolver.
        source: io::Error,
    },
    /// The resolver returned no address.
    NoAddress {
        /// The peer.
        peer: Peer,
    },
    /// The dials to all addresses failed or timed out.
    Dial {
        /// The failure for each address, in dial order. Never empty.
        failures: Vec<DialFailure>,
        /// The duration of the name resolution. Zero if the host is an IP address.
        resolving: Duration,
    },
}

/// A failed dial to one address.
#[non_exhaustive]
pub struct DialFailure {
    /// The address.
    pub address: SocketAddr,
    /// The operating system's error. Its kind is [`TimedOut`](io::ErrorKind::TimedOut) if the whole dial
    /// timed out before the address responded, or before it was tried.
    pub error: io::Error,
}

/// The error of a dial that has ended before its lookup, after this time.
#[derive(Debug, thiserror::Error)]
#[error("the resolver gave no answer within {} ms", .0.as_millis())]
pub(super) struct LookupContinues(pub(super) Duration);

impl ConnectError {
    fn io_kind(&self) -> io::ErrorKind {
        match self {
            Self::Resolve { source, .. } => source.kind(),
            Self::NoAddress { .. } => io::ErrorKind::NotFound,
            Self::Dial { failures, .. } => {
                let kinds = || failures.iter().map(|failure| failure.error.kind());
                let timed_out = kinds().find(|kind| *kind == io::ErrorKind::TimedOut);
                timed_out.or_else(|| kinds().next_back()).unwrap_or(io::ErrorKind::Other)
            }
        }
    }

    /// The stable error code: `RMQ-T06`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-T06"
    }
}

impl From<ConnectError> for io::Error {
    fn from(error: ConnectError) -> Self {
        Self::new(error.io_kind(), error)
    }
}

impl Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Resolve { peer, .. } => write!(f, "host of {peer} could not be resolved"),
            Self::NoAddress { peer } => write!(f, "host of {peer} has no address"),
            Self::Dial { failures, resolving } => {
                f.write_str("no connection to ")?;
                write_addresses(
                    f,
                    failures.iter().map(|DialFailure { address, error }| (*address, error as &dyn Display)),
                )?;
                if *resolving >= MIN_SHOWN_RESOLVING {
                    write!(f, "; resolving the host took {} ms before", resolving.as_millis())?;
                }
                Ok(())
            }
        }
    }
}

/// Prints one line of limited length, because errors from user-supplied resolvers and dialers can contain any
/// text.
impl fmt::Debug for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConnectError({:?})", ErrorChain::new(self))
    }
}

impl fmt::Debug for DialFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DialFailure({} {:?})", self.address, Excerpt::name(&self.error))
    }
}

impl Error for ConnectError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Resolve { source, .. } => Some(source),
            // The message already includes every address's error.
            Self::NoAddress { .. } | Self::Dial { .. } => None,
        }
    }
}

/// Writes the first [`MAX_LISTED_ADDRESSES`] addresses with their states, and the number of the others.
pub(super) fn write_addresses<'a>(
    to: &mut dyn fmt::Write,
    mut addresses: impl ExactSizeIterator<Item = (SocketAddr, &'a dyn Display)>,
) -> fmt::Result {
    for (index, (address, state)) in addresses.by_ref().take(MAX_LISTED_ADDRESSES).enumerate() {
        let separator = if index == 0 { "" } else { "; " };
        write!(to, "{separator}{address}: {}", Excerpt::name(state))?;
    }
    match addresses.len() {
        0 => Ok(()),
        more => write!(to, "; and {more} more addresses"),
    }
}

/// The maximum number of addresses listed in an error message.
const MAX_LISTED_ADDRESSES: usize = 16;
/// Error messages mention name resolution only if it took at least this long.
const MIN_SHOWN_RESOLVING: Duration = Duration::from_millis(250);
