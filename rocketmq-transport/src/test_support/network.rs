//! An in-memory network: a connector, and the peers that it connects to.

use std::{
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use tokio::sync::{mpsc, watch};

use super::{
    peer::ScriptedPeer,
    pipe::{AtLimit, PipeEnd},
    timing::with_time_limit,
};
use crate::{
    connect::{Connecting, Connector, DialOptions},
    core::sync::{Mutex, MutexGuard},
    io::{
        peer::Peer,
        stream::{Stream, WriteReport},
    },
};

/// A network in memory. Each connection that a transport opens is accepted as a [`ScriptedPeer`].
///
/// Requires the `test-support` feature.
///
/// Dials succeed at once by default. [`set_dialing`](Self::set_dialing) changes that.
#[derive(Debug)]
pub struct Network {
    connector: Arc<PipeConnector>,
    accepted: mpsc::UnboundedReceiver<ScriptedPeer>,
}

/// How a [`Network`] treats connection attempts.
///
/// Requires the `test-support` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialing {
    /// Dials succeed.
    Connect,
    /// Dials stay pending until another outcome is set.
    Hold,
    /// Dials fail with this error kind.
    Refuse(io::ErrorKind),
    /// Dials panic.
    Panic,
}

impl Network {
    /// Creates a network whose pipes buffer `pipe_bytes` in each direction.
    #[must_use]
    pub fn new(pipe_bytes: usize) -> Self {
        let (peers, accepted) = mpsc::unbounded_channel();
        let connector = PipeConnector {
            pipe_bytes,
            dialing: watch::Sender::new(Dialing::Connect),
            settings: Mutex::new(PipeSettings { allowance: u64::MAX, write_report: WriteReport::Exact }),
            dials: AtomicUsize::new(0),
            peers,
        };
        Self { connector: Arc::new(connector), accepted }
    }

    /// The connector for a transport.
    #[must_use]
    pub fn connector(&self) -> Arc<dyn Connector> {
        Arc::clone(&self.connector) as Arc<dyn Connector>
    }

    /// Sets the outcome of dials, including those in flight.
    pub fn set_dialing(&self, dialing: Dialing) {
        self.connector.dialing.send_replace(dialing);
    }

    /// Sets the number of bytes that new connections accept from the transport. Further writes wait for
    /// [`ScriptedPeer::accept_only`] or [`ScriptedPeer::accept_all`]. Default: no limit other than the
    /// capacity.
    pub fn set_allowance(&self, bytes: u64) {
        self.connector.settings().allowance = bytes;
    }

    /// Sets whether the write count of new connections is exact. Default [`WriteReport::Exact`].
    pub fn set_write_report(&self, write_report: WriteReport) {
        self.connector.settings().write_report = write_report;
    }

    /// The number of dials started.
    #[must_use]
    pub fn dials(&self) -> usize {
        self.connector.dials.load(Relaxed)
    }

    /// Waits for the next connection, in the order in which dials succeed.
    ///
    /// # Panics
    ///
    /// If no dial succeeds within ten minutes.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no connection is lost.
    pub async fn accept(&mut self) -> ScriptedPeer {
        let peer = with_time_limit("a connection", self.accepted.recv()).await;
        peer.expect("the network itself keeps the channel open")
    }

    /// The next connection, if a dial has succeeded.
    pub fn try_accept(&mut self) -> Option<ScriptedPeer> {
        self.accepted.try_recv().ok()
    }
}

/// Connects transports to scripted peers by pipes.
struct PipeConnector {
    pipe_bytes: usize,
    dialing: watch::Sender<Dialing>,
    settings: Mutex<PipeSettings>,
    /// The counter synchronises no other memory, hence `Relaxed`.
    dials: AtomicUsize,
    peers: mpsc::UnboundedSender<ScriptedPeer>,
}

/// Settings of new connections.
#[derive(Clone, Copy)]
struct PipeSettings {
    allowance: u64,
    write_report: WriteReport,
}

impl PipeConnector {
    fn settings(&self) -> MutexGuard<'_, PipeSettings> {
        self.settings.lock()
    }

    fn open(&self, peer: &Peer) -> Stream {
        let (near, far) = PipeEnd::pair(self.pipe_bytes);
        let PipeSettings { allowance, write_report } = *self.settings();
        far.accept_only(allowance, AtLimit::Wait);
        // If the network was dropped, this drops the peer's end, and the connection is closed.
        let _ = self.peers.send(ScriptedPeer::at(peer.clone(), far));
        Stream::new(near, write_report)
    }
}

impl Connector for PipeConnector {
    fn connect<'a>(&'a self, peer: &'a Peer, _: DialOptions) -> Connecting<'a> {
        self.dials.fetch_add(1, Relaxed);
        Box::pin(async move {
            let mut dialing = self.dialing.subscribe();
            let outcome = dialing.wait_for(|dialing| *dialing != Dialing::Hold).await;
            match *outcome.expect("the connector keeps the sender") {
                Dialing::Connect | Dialing::Hold => Ok(self.open(peer)),
                Dialing::Refuse(kind) => Err(kind.into()),
                Dialing::Panic => panic!("the dial was told to panic"),
            }
        })
    }
}

impl fmt::Debug for PipeConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PipeConnector").field("dials", &self.dials).finish_non_exhaustive()
    }
}
