//! How long a member trusts that a queue is its own.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

/// Begins before a lock is requested, and so ends before the lock does.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    until: Instant,
    /// The monotonic clock stands still while a machine is suspended.
    wall_until: SystemTime,
}

impl Lease {
    pub(super) fn begin() -> Self {
        Self { until: Instant::now() + LOCK_LIFE / 2, wall_until: SystemTime::now() + LOCK_LIFE / 2 }
    }

    pub(super) fn is_valid(self) -> bool {
        Instant::now() < self.until && SystemTime::now() < self.wall_until
    }
}

/// How long brokers keep a lock that is not renewed (`RebalanceLockManager`).
pub(super) const LOCK_LIFE: Duration = Duration::from_secs(60);
