//! Admission permits, which release their capacity when dropped.

use std::{fmt, mem, sync::Arc, task::Waker};

#[cfg(feature = "metrics")]
use super::usage_gauges::UsageGauges;
use super::{account::Account, admission::Wakers, ledger::Ledger, limits::Cost};
use crate::core::sync::{Mutex, MutexGuard};

/// The ledger behind its lock.
#[derive(Debug)]
pub(super) struct SharedLedger {
    ledger: Mutex<Ledger>,
    #[cfg(feature = "metrics")]
    gauges: UsageGauges,
}

impl SharedLedger {
    pub(super) fn new(ledger: Ledger) -> Self {
        Self {
            ledger: Mutex::new(ledger),
            #[cfg(feature = "metrics")]
            gauges: UsageGauges::default(),
        }
    }

    /// Makes the ledger report its permits to `gauges`.
    #[cfg(feature = "metrics")]
    pub(super) fn with_gauges(self, gauges: UsageGauges) -> Self {
        Self { gauges, ..self }
    }

    #[inline]
    pub(super) fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Applies `change` under the lock, then calls the collected wakers after unlocking.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Ledger, &mut Wakers) -> T) -> T {
        let mut wakers = Wakers::default();
        let result = change(&mut self.lock(), &mut wakers);
        wakers.woken.into_iter().for_each(Waker::wake);
        result
    }
}

/// Capacity reserved under the admission limits. Dropping the permit releases the capacity.
#[must_use]
pub struct Permit {
    ledger: Arc<SharedLedger>,
    account: Account,
    cost: Cost,
}

impl Permit {
    /// The permit for a cost that was taken from the ledger.
    #[inline]
    pub(super) fn new(ledger: Arc<SharedLedger>, account: Account, cost: Cost) -> Self {
        #[cfg(feature = "metrics")]
        ledger.gauges.taken(account, cost);
        Self { ledger, account, cost }
    }

    /// Moves `bytes` of this permit, or all its bytes if it has fewer, into a permit of their own.
    #[inline]
    pub(crate) fn split_bytes(&mut self, bytes: u64) -> Self {
        let bytes = bytes.min(self.cost.bytes);
        self.cost.bytes -= bytes;
        Self { ledger: Arc::clone(&self.ledger), account: self.account, cost: Cost { requests: 0, bytes } }
    }

    /// Takes over the cost of `other`. Returns `other` if it is charged elsewhere.
    #[inline]
    fn merge(&mut self, mut other: Self) -> Result<(), Self> {
        if self.account != other.account || !Arc::ptr_eq(&self.ledger, &other.ledger) {
            return Err(other);
        }
        self.cost = self.cost.saturating_add(mem::take(&mut other.cost));
        Ok(())
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        // The peer of an empty permit may have been removed.
        if self.cost != Cost::default() {
            let Self { ledger, account, cost } = self;
            ledger.update(|ledger, wakers| ledger.release(*account, *cost, wakers));
            #[cfg(feature = "metrics")]
            ledger.gauges.returned(*account, *cost);
        }
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permit").field("account", &self.account).field("cost", &self.cost).finish()
    }
}

/// Permits that are released together, to lock the ledger only once.
#[derive(Debug, Default)]
pub(crate) struct PermitBatch(Option<Permit>);

impl PermitBatch {
    /// Adds `permit`. Permits that cannot be merged are released immediately.
    #[inline]
    pub(crate) fn add(&mut self, permit: Permit) {
        match &mut self.0 {
            Some(batch) => {
                if let Err(other) = batch.merge(permit) {
                    *batch = other;
                }
            }
            empty => *empty = Some(permit),
        }
    }

    /// Releases the permits.
    pub(crate) fn release(&mut self) {
        self.0 = None;
    }
}
