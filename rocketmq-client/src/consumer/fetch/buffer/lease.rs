//! How long a member trusts that a queue is its own.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::runtime::system::wall_clock;

/// Begins before a lock is requested, and so ends before the lock does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueLease {
    pub(crate) began: Instant,
    /// The monotonic clock stands still while a machine is suspended.
    wall_until: SystemTime,
}

impl QueueLease {
    pub(crate) fn begin() -> Self {
        Self { began: Instant::now(), wall_until: wall_clock() + LEASE_LIFE }
    }

    pub(super) fn is_valid(self, now: Instant) -> bool {
        now < self.began + LEASE_LIFE && wall_clock() < self.wall_until
    }
}

/// How long brokers keep a lock that is not renewed (`RebalanceLockManager`).
pub(crate) const LOCK_LIFE: Duration = Duration::from_secs(60);
/// How long a lease is valid. The other half of the lock's lifetime is a safety margin.
const LEASE_LIFE: Duration = Duration::from_secs(LOCK_LIFE.as_secs() / 2);
