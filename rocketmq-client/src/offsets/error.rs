//! Per-queue errors of offset calls.

use std::{fmt, io, sync::Arc};

use rocketmq_transport::{Certainty, Code, Stage, TransportErrorKind};

use crate::{
    cluster::{
        requests::retry::certainty,
        routes::{LookupError, RouteError},
    },
    error::operation::OperationError,
    message::MessageError,
    protocol::status::is_rejection,
};

/// An error from reading or committing one queue's offset.
///
/// The `Display` output includes the underlying causes, so `source` returns `None`.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OffsetError {
    /// The call timed out before this queue's operation completed.
    #[error("deadline expired: {0}")]
    DeadlineExpired(OffsetStage),
    /// The broker refused the operation, or could not be reached.
    #[error("{0}")]
    Operation(OperationError),
    /// The route of the topic was not found.
    #[error("{0}")]
    Route(RouteError),
    /// The topic has no queue with this id on the broker.
    #[error("the topic has no such queue at this broker")]
    NoSuchQueue,
    /// The broker is not in the route of the topic, or has no master.
    #[error("the topic has no master of this name")]
    NoSuchBroker,
    /// The name of the topic is invalid.
    #[error("{0}")]
    InvalidTopic(MessageError),
    /// The name of the consumer group is invalid.
    #[error("the consumer group is invalid: it must consist of 1 to 255 letters, digits, %, |, _ and -")]
    InvalidGroup,
    /// The offset to commit is negative.
    #[error("the offset {0} is negative")]
    NegativeOffset(i64),
    /// A consumer did not send its commit. Either it could have overwritten the progress of another consumer,
    /// because it cannot read the master's offset after an outage or is losing the queue, or it has not found
    /// the position of a seek yet.
    #[error(
        "the commit was withheld: the master cannot be reached, the consumer is losing the queue, or a seek has \
         not found its position"
    )]
    CommitWithheld,
    /// The offsets file of a broadcasting member could not be written.
    #[error("the offsets file could not be written: {0}")]
    File(Arc<io::Error>),
}

impl OffsetError {
    /// Whether the broker ignored a commit because of a pending offset reset, which it has not yet reported
    /// in a pull response.
    pub(crate) const fn is_ignored_commit(&self) -> bool {
        matches!(self, Self::Operation(OperationError::Answer { code: Code::SUCCESS, .. }))
    }

    /// Whether the broker may have stored the offset even though the commit failed.
    #[must_use]
    pub fn certainty(&self) -> Certainty {
        match self {
            // A commit with an unknown outcome is never retried, so the last error decides.
            Self::Operation(error) => certainty(error),
            Self::DeadlineExpired(OffsetStage::Reading) | Self::File(_) => Certainty::Unknown,
            Self::DeadlineExpired(OffsetStage::NotStarted | OffsetStage::Queued)
            | Self::Route(_)
            | Self::NoSuchQueue
            | Self::NoSuchBroker
            | Self::InvalidTopic(_)
            | Self::InvalidGroup
            | Self::NegativeOffset(_)
            | Self::CommitWithheld => Certainty::NotSent,
        }
    }

    /// Whether retrying later cannot help: an argument is invalid, the topic or queue does not exist, or the
    /// broker rejects the request.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::DeadlineExpired(_) | Self::NoSuchBroker | Self::CommitWithheld | Self::File(_) => false,
            Self::Operation(error) => is_rejection(error),
            Self::Route(error) => error.is_permanent(),
            Self::NoSuchQueue | Self::InvalidTopic(_) | Self::InvalidGroup | Self::NegativeOffset(_) => true,
        }
    }

    /// The stable identifier of the failure, which `docs/errors.md` explains.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        match self {
            Self::DeadlineExpired(OffsetStage::NotStarted) => "RMQ-C02",
            Self::DeadlineExpired(_) => "RMQ-T01",
            Self::Operation(error) => error.code_id(),
            Self::Route(error) => error.code_id(),
            Self::NoSuchQueue => "RMQ-C06",
            Self::NoSuchBroker | Self::CommitWithheld => "RMQ-C04",
            Self::File(_) => "RMQ-C20",
            Self::InvalidTopic(error) => error.code_id(),
            Self::InvalidGroup | Self::NegativeOffset(_) => "RMQ-C16",
        }
    }

    /// The stage in which the last request failed, or [`Stage::Route`] if no broker was contacted. For a
    /// timeout, this is the furthest stage that its [`OffsetStage`] covers.
    #[must_use]
    pub fn stage(&self) -> Stage {
        match self {
            Self::Operation(error) => error.stage(),
            Self::DeadlineExpired(OffsetStage::Queued) => Stage::BeforeWrite,
            Self::DeadlineExpired(OffsetStage::Reading) => Stage::AwaitingResponse,
            Self::DeadlineExpired(OffsetStage::NotStarted)
            | Self::Route(_)
            | Self::NoSuchQueue
            | Self::NoSuchBroker
            | Self::InvalidTopic(_)
            | Self::InvalidGroup
            | Self::NegativeOffset(_)
            | Self::CommitWithheld
            | Self::File(_) => Stage::Route,
        }
    }
}

/// How far a queue's operation had progressed when the call timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OffsetStage {
    /// The operation had not started: it was waiting for the route, or behind the broker's other queues.
    NotStarted,
    /// The request was waiting for a permit, for a connection, or in the connection's write queue. Nothing
    /// was sent.
    Queued,
    /// The request was sent, but the broker had not responded.
    Reading,
}

impl OffsetStage {
    /// The name in log lines: `not_started`, `queued` or `reading`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NotStarted => "not_started",
            Self::Queued => "queued",
            Self::Reading => "reading",
        }
    }
}

impl fmt::Display for OffsetStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl From<LookupError> for OffsetError {
    fn from(error: LookupError) -> Self {
        match error {
            LookupError::Failed(error) => Self::Route(error),
            LookupError::DeadlineExpired(_) => Self::DeadlineExpired(OffsetStage::NotStarted),
        }
    }
}

impl From<OperationError> for OffsetError {
    fn from(error: OperationError) -> Self {
        match &error {
            OperationError::Transport(expired)
                if matches!(expired.kind(), TransportErrorKind::DeadlineExpired) =>
            {
                let was_asked = expired.stage() >= Stage::Writing;
                Self::DeadlineExpired(if was_asked { OffsetStage::Reading } else { OffsetStage::Queued })
            }
            _ => Self::Operation(error),
        }
    }
}
