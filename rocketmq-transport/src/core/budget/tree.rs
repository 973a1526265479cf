//! Handles to the admission budget: one for the client and one per peer.

use std::sync::Arc;

use tokio::time::Instant;

#[cfg(feature = "metrics")]
use super::usage_gauges::UsageGauges;
use super::{
    account::{Account, Leaf},
    ledger::Ledger,
    limits::{AdmissionError, Class, Cost, Limits, Refusal, Used},
    permit::{Permit, SharedLedger},
};

/// The budgets of a client and its peers. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct BudgetTree {
    ledger: Arc<SharedLedger>,
}

impl BudgetTree {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { ledger: Arc::new(SharedLedger::new(Ledger::new(limits))) }
    }

    /// Creates budgets that report their usage through the `rocketmq.transport.admitted.*` gauges.
    #[cfg(feature = "metrics")]
    pub(crate) fn measured(limits: Limits) -> Self {
        let ledger = SharedLedger::new(Ledger::new(limits)).with_gauges(UsageGauges::registered());
        Self { ledger: Arc::new(ledger) }
    }

    /// Adds a peer, which is removed once the handle is dropped and nothing is in use.
    pub(crate) fn peer(&self) -> PeerBudget {
        let peer = self.ledger.lock().add_peer();
        PeerBudget { ledger: Arc::clone(&self.ledger), peer }
    }

    /// A permit for bytes retained outside of a request, at the client level alone. `now` is called only if
    /// somebody waits.
    pub(crate) fn retain(&self, bytes: u64, now: impl FnOnce() -> Instant) -> Result<Permit, Refusal> {
        let cost = Cost { requests: 0, bytes };
        if !self.ledger.lock().take_at_client_without_waiters(cost) {
            let now = now();
            self.ledger.update(|ledger, wakers| ledger.try_take_at_client(cost, now, wakers))?;
        }
        Ok(Permit::new(Arc::clone(&self.ledger), Account::Client, cost))
    }

    /// What is in use at the client level.
    pub(crate) fn used(&self) -> Used {
        self.ledger.lock().client.used()
    }

    #[cfg(test)]
    pub(crate) fn peer_count(&self) -> usize {
        self.ledger.lock().peers.len()
    }

    #[cfg(test)]
    pub(crate) fn waiter_count(&self) -> usize {
        self.ledger.lock().waiters.len()
    }
}

/// The budgets of one peer.
#[derive(Debug)]
pub(crate) struct PeerBudget {
    pub(super) ledger: Arc<SharedLedger>,
    peer: u32,
}

impl PeerBudget {
    /// Admits a request at once, or not at all. The error is never [`AdmissionError::Expired`].
    #[inline]
    pub(crate) fn try_acquire(
        &self,
        class: Class,
        cost: Cost,
        now: Instant,
    ) -> Result<Permit, AdmissionError> {
        let leaf = self.leaf(class);
        if !self.ledger.lock().take_without_waiters(leaf, cost) {
            self.ledger.update(|ledger, wakers| ledger.try_take(leaf, cost, now, wakers))?;
        }
        Ok(self.permit(class, cost))
    }

    /// Whether nothing is in use here, and nobody waits.
    pub(crate) fn is_idle(&self) -> bool {
        self.ledger.lock().is_idle(self.peer)
    }

    /// What is in use at the peer, and at each of its classes, in the order of [`Class::ALL`].
    pub(crate) fn used(&self) -> (Used, [Used; 3]) {
        self.ledger.lock().peer_used(self.peer)
    }

    #[inline]
    pub(super) const fn leaf(&self, class: Class) -> Leaf {
        Leaf { peer: self.peer, class }
    }

    /// The permit for a cost that was taken from the ledger.
    #[inline]
    pub(super) fn permit(&self, class: Class, cost: Cost) -> Permit {
        Permit::new(Arc::clone(&self.ledger), Account::Leaf(self.leaf(class)), cost)
    }
}

impl Drop for PeerBudget {
    fn drop(&mut self) {
        self.ledger.lock().drop_handle(self.peer);
    }
}
