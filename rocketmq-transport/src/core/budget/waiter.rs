//! A request that waits for admission.

use std::task::Waker;

use super::{account::Leaf, limits::Cost};
use crate::core::deadline::RequestDeadline;

/// An entry in a wait queue. Waiting itself consumes no capacity.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) leaf: Leaf,
    pub(super) cost: Cost,
    pub(super) deadline: RequestDeadline,
    pub(super) state: WaiterState,
    /// The waker of its future, while that is pending.
    pub(super) waker: Option<Waker>,
}

/// ```text
/// new ──▶ Queued ──next in turn, and it fits──▶ Reserved ──polled──▶ admitted
///            └───── deadline ──▶ Expired ◀── deadline ─┘
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaiterState {
    /// In the wait queue for its class and peer.
    Queued,
    /// Its cost is reserved; its future takes the permit when polled next.
    Reserved,
    /// Removed from its queue because its deadline has passed; its future has yet to be polled.
    Expired,
}

impl Waiter {
    pub(super) const fn new(leaf: Leaf, cost: Cost, deadline: RequestDeadline) -> Self {
        Self { leaf, cost, deadline, state: WaiterState::Queued, waker: None }
    }
}
