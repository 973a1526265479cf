//! Admission limits, what is charged against them, and refusals.

use std::fmt;

/// An admission limit on both the number of requests and their bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The maximum number of concurrent requests.
    pub requests: u64,
    /// The maximum number of bytes held at once: bodies, an upper bound of the encoded header, and a fixed
    /// overhead per request.
    pub bytes: u64,
}

/// The current usage of a [`Limit`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Used {
    /// The number of requests in flight.
    pub requests: u64,
    /// The number of bytes held.
    pub bytes: u64,
}

impl Used {
    /// Whether nothing is in use.
    #[must_use]
    pub const fn is_idle(&self) -> bool {
        self.requests == 0 && self.bytes == 0
    }
}

/// The class of a request. Each class has its own limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Class {
    /// Heartbeats, probes and route lookups: written before data.
    Control,
    /// Everything else.
    #[default]
    Data,
    /// Requests that the peer deliberately holds open. They have the same write priority as data requests.
    LongPoll,
}

impl Class {
    /// Every class, in the order of their discriminants.
    pub(crate) const ALL: [Self; 3] = [Self::Control, Self::Data, Self::LongPoll];
}

/// The scope to which an admission limit applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Level {
    /// All peers together.
    Client,
    /// One peer.
    Peer,
    /// One class at one peer.
    Class(Class),
}

/// The quantity that an admission limit restricts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Dimension {
    /// The number of requests in flight.
    Requests,
    /// The number of bytes held.
    Bytes,
}

/// An admission refusal: which limit was reached, and by how much.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{level} is saturated in {dimension}: limit {limit}, in use {in_use}, asked {asked}")]
pub struct Refusal {
    /// The level of the limit.
    pub level: Level,
    /// The dimension of the limit.
    pub dimension: Dimension,
    /// The limit.
    pub limit: u64,
    /// The amount in use.
    pub in_use: u64,
    /// The amount requested, including earlier requests that are still waiting.
    pub asked: u64,
}

impl Refusal {
    /// The stable error code, which `docs/errors.md` explains.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        if self.asked > self.limit { "RMQ-T04" } else { "RMQ-T03" }
    }
}

/// Why a request was not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AdmissionError {
    /// The first limit without enough capacity, in the order class, peer, client, and requests before bytes.
    Saturated(Refusal),
    /// The first limit, in the same order, that the request alone exceeds. It is never queued.
    TooLarge(Refusal),
    /// The deadline passed while the request was queued.
    Expired,
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Control => "control",
            Self::Data => "data",
            Self::LongPoll => "long poll",
        })
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client => f.write_str("client"),
            Self::Peer => f.write_str("peer"),
            Self::Class(class) => write!(f, "class {class}"),
        }
    }
}

impl fmt::Display for Dimension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Requests => "requests",
            Self::Bytes => "bytes",
        })
    }
}

/// The limits at each level. Every peer gets the same peer and class limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) client: Limit,
    pub(crate) peer: Limit,
    pub(crate) control: Limit,
    pub(crate) data: Limit,
    pub(crate) long_poll: Limit,
}

/// What a request is charged at every level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    pub(crate) requests: u64,
    pub(crate) bytes: u64,
}

impl Cost {
    pub(super) const fn saturating_add(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    pub(super) const fn saturating_sub(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_sub(other.requests),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}
