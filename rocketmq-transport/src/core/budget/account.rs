//! The limits against which a request is charged.

use super::limits::Class;

/// One class at one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leaf {
    pub(super) peer: u32,
    pub(super) class: Class,
}

/// The gauges to which a permit is charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Account {
    /// Only the client's gauge.
    Client,
    /// A class's gauge and, except for control requests, the peer's and the client's gauges.
    Leaf(Leaf),
}
