//! The state of a channel.

use std::sync::Arc;

use arc_swap::ArcSwapOption;

use super::{connections::Connections, deps::ChannelDeps};
use crate::{
    connect::DialProgress,
    connection::{Connection, KeeperSignal},
    core::{budget::PeerBudget, sync::Mutex},
    error::TransportError,
    io::{peer::Peer, pool::BufferPool},
    observe::{FailureKey, LogThrottle},
    runtime::stall::StallMeter,
};

/// The long-lived link to one peer. It sends new requests over one connection at a time.
#[derive(Debug)]
pub(crate) struct Channel {
    pub(super) peer: Peer,
    pub(super) deps: ChannelDeps,
    pub(super) budget: PeerBudget,
    pub(super) connections: Mutex<Connections>,
    /// A copy of the current connection, which requests read without locking.
    pub(super) current: ArcSwapOption<Connection>,
    /// The progress of the dial in flight.
    pub(super) dial_progress: DialProgress,
    pub(super) dial_stalls: Arc<StallMeter>,
    pub(super) keeper: Arc<KeeperSignal>,
    /// Held by the request that probes the current connection.
    pub(super) probe_turn: tokio::sync::Mutex<()>,
    pub(super) heads: Arc<BufferPool>,
    /// Rate-limits failure logs. The key includes the stage, certainty, error kind and whether the client
    /// stalled, because an aggregated line must be true of every failure that it covers.
    pub(super) failures: LogThrottle<FailureKey, TransportError>,
}
