//! Counts of requests and responses.

/// Counts of received frames that were dropped or did not complete a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Peer-initiated requests that no handler accepted, or whose response was dropped because too many
    /// responses were waiting to be written.
    pub dropped_peer_requests: u64,
    /// The number of responses that were matched to a request that had already timed out or been cancelled.
    pub late: u64,
    /// The number of responses that matched neither a pending nor a remembered request.
    pub unsolicited: u64,
}

impl Counters {
    pub(crate) const fn add(&mut self, other: Self) {
        self.dropped_peer_requests += other.dropped_peer_requests;
        self.late += other.late;
        self.unsolicited += other.unsolicited;
    }
}

/// The requests of one or more generations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RequestCounts {
    /// Requests whose callers wait.
    pub(crate) pending: u64,
    pub(crate) tombstones: u64,
    /// Requests that succeeded so far.
    pub(crate) succeeded: u64,
    /// Requests that failed so far.
    pub(crate) failed: u64,
    pub(crate) counters: Counters,
}

impl RequestCounts {
    pub(crate) const fn add(&mut self, other: Self) {
        self.pending += other.pending;
        self.tombstones += other.tombstones;
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.counters.add(other.counters);
    }
}
