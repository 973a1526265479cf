//! The identity of one physical connection.

use std::fmt;

/// Identifies one physical connection, also called a generation. Its number is never reused within a
/// transport.
///
/// Pending requests are keyed by owner and opaque, so a response can complete only a request that was sent on
/// the same connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PendingRequestOwner {
    number: u64,
    /// Identifies the table that issued it.
    tag: u64,
}

impl PendingRequestOwner {
    pub(crate) const fn new(tag: u64, number: u64) -> Self {
        Self { number, tag }
    }

    /// Whether the table with this tag issued it.
    pub(crate) const fn is_of(self, tag: u64) -> bool {
        self.tag == tag
    }

    /// The number, counted from 1 in the order in which the connections were opened.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.number
    }
}

impl fmt::Display for PendingRequestOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number.fmt(f)
    }
}
