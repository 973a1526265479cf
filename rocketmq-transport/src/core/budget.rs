//! Admission: limits on requests in flight and on retained bytes, per client, peer and class.
//!
//! The budgets form a tree, client → peer → class, behind one lock. A permit takes from all of its levels or
//! from none, and no other caller ever observes a partial claim.
//!
//! Data requests and long polls are charged at all three levels. Control requests are charged at their class
//! alone, so that heartbeats go out while data has exhausted every other limit.
//!
//! A request is either refused immediately or queued. Waiters with the same class and peer are served in FIFO
//! order; a peer's classes are served round-robin, and so are the peers.
//!
//! **No request overtakes the next waiter for a limit.** The limit's free capacity is kept for that waiter
//! even if a smaller request would fit. Otherwise small requests could starve a large one, whether they come
//! from the same queue, another queue or [`Transport::retain`]. The capacity left idle is less than the
//! waiter's cost, which is at most one frame. A waiter that does not fit its class or peer limit holds back
//! nothing at higher levels, so an unresponsive peer cannot block the others.
//!
//! A waiter must not hold memory it has not been charged for. The budget reads no clock: a waiter expires
//! when a caller at the same peer passes in a later time; a waiter with a reservation expires when any caller
//! does.
//!
//! [`Transport::retain`]: crate::Transport::retain

mod account;
mod acquire;
mod admission;
mod gauge;
mod ledger;
mod limits;
mod permit;
mod tree;
#[cfg(feature = "metrics")]
mod usage_gauges;
mod waiter;

pub(crate) use self::{
    acquire::Acquire,
    limits::{AdmissionError, Cost, Limits},
    permit::PermitBatch,
    tree::{BudgetTree, PeerBudget},
};
pub use self::{
    limits::{Class, Dimension, Level, Limit, Refusal, Used},
    permit::Permit,
};

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod tests;
