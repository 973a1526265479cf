//! The states of a request.

use tokio::time::Instant;

use super::{
    frame::Frame,
    terms::{Cancellation, Outcome},
};
use crate::{
    codec::Command,
    core::stage::{FrameDelivery, Stage},
};

/// ```text
///             ┌─── no byte accepted ───┐
///             ▼                        │
/// Queued ──offered for one poll──▶ Offered ──some──▶ Writing ──last byte──▶ AwaitingResponse
///   │ deadline, drop, close            │ (events are recorded     │                 │
///   ▼                                  └─ and applied afterwards) │                 │
/// Ended (withdrawn)                                               │                 │
///                Writing, AwaitingResponse ──response─────────────┴──▶ Ended ◀──────┘
///                Writing, AwaitingResponse ──deadline, drop──▶ Tombstone ──response──▶ AnsweredLate
///                every state ──close──▶ Ended, with the certainty of the writer's final count
/// ```
#[derive(Debug)]
pub(super) enum State {
    Queued(Frame),
    /// The writer holds the frame for one poll of the socket.
    Offered(Events),
    /// `delivery` is [`FrameDelivery::Incomplete`] once the writer has stopped for good before the end of the
    /// frame, on a stream whose write count is exact.
    Writing {
        delivery: FrameDelivery,
    },
    AwaitingResponse {
        written: Instant,
    },
    /// `expired_in` is the stage in which the deadline passed, until the caller has collected that outcome.
    Tombstone {
        ended: Instant,
        expired_in: Option<Stage>,
    },
    /// The response to a tombstone, kept for [`LateResponse`](super::terms::LateResponse).
    AnsweredLate {
        response: Command,
        expired_in: Option<Stage>,
    },
    /// `outcome` is kept until the caller collects it.
    Ended {
        outcome: Option<Outcome>,
    },
}

/// Events that occurred while the frame was offered.
#[derive(Debug, Default)]
pub(super) struct Events {
    pub(super) cancellation: Option<Cancellation>,
    pub(super) response: Option<Command>,
    /// Whether the response arrived before the cancellation.
    pub(super) response_first: bool,
}

impl State {
    /// Takes the outcome that the caller has not collected yet.
    #[inline]
    pub(super) fn take_outcome(&mut self) -> Option<Outcome> {
        match self {
            Self::Ended { outcome } => outcome.take(),
            Self::Tombstone { expired_in, .. } | Self::AnsweredLate { expired_in, .. } => {
                expired_in.take().and_then(|stage| cancelled(Cancellation::DeadlineExpired, stage))
            }
            Self::Queued(_) | Self::Offered(_) | Self::Writing { .. } | Self::AwaitingResponse { .. } => None,
        }
    }

    /// Tombstone → AnsweredLate.
    pub(super) fn answer_late(&mut self, response: Command) {
        if let Self::Tombstone { expired_in, .. } = *self {
            *self = Self::AnsweredLate { response, expired_in };
        }
    }

    /// Ends the request, keeping only an outcome that the caller has not collected.
    pub(super) fn end(&mut self) {
        *self = Self::Ended { outcome: self.take_outcome() };
    }
}

/// The outcome of a request that was cancelled in `stage`; `None` where the caller is gone.
pub(super) fn cancelled(cancellation: Cancellation, stage: Stage) -> Option<Outcome> {
    cancellation.kind().map(|kind| Outcome::Failed { kind, stage, delivery: FrameDelivery::Possible })
}

impl Events {
    pub(super) const fn is_empty(&self) -> bool {
        self.cancellation.is_none() && self.response.is_none()
    }

    /// Records a cancellation. The first one wins, except that a start-by expiry can be overridden, because
    /// it has no effect if the write turns out to have started.
    pub(super) fn cancel(&mut self, cancellation: Cancellation) {
        if self.cancellation.is_none_or(|earlier| earlier == Cancellation::NotStarted) {
            self.cancellation = Some(cancellation);
        }
    }
}
