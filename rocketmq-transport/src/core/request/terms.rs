//! A request's fixed parameters, cancellation reasons and outcomes.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    codec::{Command, command::Code},
    core::{
        budget::Class,
        deadline::{ExpiryPolicy, RequestDeadline},
        failure::TransportErrorKind,
        stage::{FrameDelivery, Stage},
    },
};

/// Whether a response is expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Call,
    Oneway,
}

/// The parameters of a request, fixed when it enters the transport.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    pub(crate) code: Code,
    /// The bytes charged at admission.
    pub(crate) bytes: u64,
    pub(crate) class: Class,
    pub(crate) kind: Kind,
    pub(crate) deadline: RequestDeadline,
    pub(crate) expiry: ExpiryPolicy,
    /// The instant by which the first byte of the frame must have been written.
    pub(crate) start_by: Option<Instant>,
    /// When to tell the caller that the request is overdue.
    pub(crate) overdue_at: Option<Instant>,
    /// How long the peer was asked to hold the response back.
    pub(crate) suspend: Duration,
}

impl Terms {
    /// An upper bound of the length of the frame.
    #[inline]
    pub(crate) const fn frame_bytes(&self) -> u64 {
        self.bytes.saturating_sub(OVERHEAD)
    }

    /// The instant at which a request that has not started expires.
    #[inline]
    pub(crate) fn start_limit(&self) -> Option<Instant> {
        earlier(self.start_by, self.deadline.at())
    }

    /// The first instant for which the request needs a timer.
    #[inline]
    pub(crate) fn first_timer(&self) -> Option<Instant> {
        earlier(self.start_limit(), self.overdue_at)
    }

    /// The next such instant after `now`.
    pub(crate) fn next_timer(&self, now: Instant) -> Option<Instant> {
        if self.deadline.is_expired(now) {
            return None;
        }
        [self.start_by, self.overdue_at, self.deadline.at()]
            .into_iter()
            .flatten()
            .filter(|at| *at > now)
            .min()
    }

    /// Whether the request is overdue at `now`.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.overdue_at.is_some_and(|at| at <= now)
    }

    /// The earliest instant at which a missing response suggests a silent peer, for a frame whose last byte
    /// was accepted at `written`; `None` means never.
    pub(crate) fn silence_check_at(&self, written: Instant, min_silence: Duration) -> Option<Instant> {
        let silent = written.checked_add(self.suspend)?.checked_add(min_silence)?;
        Some(silent.max(self.deadline.at()?))
    }

    /// Whether a request that has not started may still start at `now`.
    #[inline]
    pub(crate) fn may_start(&self, now: Instant) -> bool {
        self.start_limit().is_none_or(|limit| now < limit)
    }

    /// The limit that has passed at `now`, for a request that has not started. The deadline takes precedence.
    #[inline]
    pub(crate) fn expired(&self, now: Instant) -> Option<Cancellation> {
        if self.deadline.is_expired(now) {
            Some(Cancellation::DeadlineExpired)
        } else {
            self.start_by.filter(|start_by| *start_by <= now).map(|_| Cancellation::NotStarted)
        }
    }
}

/// The earlier of two instants, where `None` means never.
#[inline]
fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}

/// Memory charged per request besides its frame: the record, its entries in lane and table, and the caller's
/// future.
pub(crate) const OVERHEAD: u64 = 512;

/// Why a request was cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cancellation {
    /// The deadline passed.
    DeadlineExpired,
    /// The start-by instant passed. A request that has started continues.
    NotStarted,
    /// The caller dropped its future.
    Dropped,
}

impl Cancellation {
    /// The failure reported to the caller; `None` where the caller is gone.
    pub(crate) const fn kind(self) -> Option<TransportErrorKind> {
        match self {
            Self::DeadlineExpired => Some(TransportErrorKind::DeadlineExpired),
            Self::NotStarted => Some(TransportErrorKind::NotStarted),
            Self::Dropped => None,
        }
    }
}

/// The result reported to the caller.
#[derive(Debug)]
pub(crate) enum Outcome {
    Answered(Command),
    /// The last byte of a one-way request was accepted.
    Written,
    Failed {
        kind: TransportErrorKind,
        stage: Stage,
        delivery: FrameDelivery,
    },
}

/// The state of an abandoned request's response.
#[derive(Clone, Debug)]
pub(crate) enum LateResponse {
    /// It may still arrive.
    Pending,
    Received(Command),
    /// It can no longer be matched to the request, or none was expected.
    Expired,
}

/// A request in flight at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    /// `None` for a tombstone.
    pub(crate) stage: Option<Stage>,
    /// The time since the request entered the transport.
    pub(crate) age: Duration,
}
