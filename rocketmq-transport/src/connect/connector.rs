//! The trait for opening connections.

use std::{fmt, future::Future, io, net::SocketAddr, pin::Pin, sync::Arc};

use super::resolver::Resolver;
use crate::{
    core::{deadline::RequestDeadline, sync::Mutex},
    error::excerpt::Excerpt,
    io::{peer::Peer, stream::Stream},
};

/// Opens connections. Implement it for proxies, other transports and tests.
pub trait Connector: Send + Sync + fmt::Debug {
    /// Opens one connection to `peer`.
    ///
    /// The future should connect, or fail with a descriptive error, by [`DialOptions::deadline`]. Otherwise
    /// it is dropped, and the waiting requests can report only the [`DialProgress`]. A panic fails the dial
    /// with an [`io::Error`] that holds a [`Panicked`](crate::Panicked).
    fn connect<'a>(&'a self, peer: &'a Peer, options: DialOptions) -> Connecting<'a>;

    /// The resolver with which this connector looks up host names. A client needs it to find all addresses
    /// of a `dns://` name.
    ///
    /// The default is `None`, which suits a connector that leaves names to a proxy. A connector that wraps
    /// another one, and connects to the same hosts, should return that connector's resolver.
    fn resolver(&self) -> Option<Arc<dyn Resolver>> {
        None
    }
}

/// The future for a connection attempt.
pub type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<Stream>> + Send + 'a>>;

/// The options for one connection attempt (a dial).
///
/// # Examples
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// use std::time::Duration;
/// use rocketmq_transport::{DialOptions, RequestDeadline};
///
/// let options = DialOptions::from(RequestDeadline::after(Duration::from_secs(3)));
/// assert_eq!(options.avoid, None);
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DialOptions {
    /// The deadline of the whole dial: name resolution, connecting and any handshake.
    pub deadline: RequestDeadline,
    /// The address of the previous connection to the peer, if that connection never delivered a response. Try
    /// it after the peer's other addresses.
    pub avoid: Option<SocketAddr>,
    /// The connector can report its progress here.
    pub progress: DialProgress,
}

/// A description of how far a dial has progressed. A request that times out while waiting for the dial
/// reports it as the error's cause.
#[derive(Clone, Debug, Default)]
pub struct DialProgress(Arc<Mutex<Option<Arc<str>>>>);

impl DialProgress {
    /// Replaces the progress, for example by `10.0.0.1:10911: no answer yet`. At most 2,000 characters are
    /// kept, as an [`Excerpt`].
    pub fn note(&self, progress: impl Into<Arc<str>>) {
        let progress = Excerpt::cause(&progress.into()).into();
        *self.0.lock() = Some(progress);
    }

    pub(crate) fn noted(&self) -> Option<Arc<str>> {
        self.0.lock().clone()
    }

    /// Records that the dial waits for the addresses of its host.
    pub(super) fn note_resolving(&self) {
        self.note(RESOLVING);
    }

    pub(crate) fn is_resolving(&self) -> bool {
        self.0.lock().as_deref() == Some(RESOLVING)
    }

    /// Removes the progress of an earlier dial or step.
    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }
}

impl From<RequestDeadline> for DialOptions {
    fn from(deadline: RequestDeadline) -> Self {
        Self { deadline, avoid: None, progress: DialProgress::default() }
    }
}

const RESOLVING: &str = "the host is being resolved";
