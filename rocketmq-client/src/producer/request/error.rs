//! The errors of request-reply calls.

use std::{fmt, sync::Arc};

use rocketmq_transport::{Certainty, FailureLine, Stage};
use tokio::time::Instant;

use crate::{
    message::received::CorruptMessage,
    observe::log::{ClientFields, FailedOperation},
    producer::outcome::{attempts::Attempt, error::SendError, receipt::SendReceipt},
    protocol::{operation::Operation, produce::send::SendRequest},
};

/// Why [`Producer::request`](crate::Producer::request) failed. Cheap to clone.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// No broker confirmed the request, and no reply arrived. [`SendError::certainty`] says whether a broker
    /// may have stored the request anyway.
    #[error(transparent)]
    Send(#[from] SendError),
    /// A broker stored the request, but no reply arrived before the deadline or the producer's shutdown. A
    /// consumer may have processed the request.
    #[error("{} {}", Self::CODE_IDS[0], .0)]
    NoReply(MissingReply),
    /// A reply arrived, but could not be decoded.
    #[error("{} the reply cannot be read", Self::CODE_IDS[1])]
    CorruptReply(#[source] CorruptMessage),
}

impl RequestError {
    /// The error codes specific to this enum, which `docs/errors.md` explains. [`code_id`](Self::code_id) can
    /// also return the codes of [`SendErrorKind`](crate::SendErrorKind).
    pub const CODE_IDS: [&'static str; 2] = ["RMQ-C13", "RMQ-C14"];

    /// The stable identifier of the failure, as in `docs/errors.md`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        match self {
            Self::Send(error) => error.code_id(),
            Self::NoReply(_) => Self::CODE_IDS[0],
            Self::CorruptReply(_) => Self::CODE_IDS[1],
        }
    }

    /// Whether a consumer may have received the request.
    #[must_use]
    pub fn certainty(&self) -> Certainty {
        match self {
            Self::Send(error) => error.certainty(),
            Self::NoReply(_) | Self::CorruptReply(_) => Certainty::Unknown,
        }
    }

    /// The stage in which the send failed, or [`Stage::AwaitingResponse`] if the request was stored.
    #[must_use]
    pub fn stage(&self) -> Stage {
        match self {
            Self::Send(error) => error.stage(),
            Self::NoReply(_) | Self::CorruptReply(_) => Stage::AwaitingResponse,
        }
    }
}

/// A request that a broker stored, but whose reply did not arrive in time.
#[derive(Clone)]
pub struct MissingReply(Arc<SendReceipt>);

impl fmt::Debug for MissingReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MissingReply({self})")
    }
}

impl MissingReply {
    /// Wraps the request's receipt, and stops its clock now.
    pub(crate) fn new(mut receipt: SendReceipt) -> Self {
        // The wait for the reply counts towards the send's last stage.
        receipt.sent.clock.stop(Instant::now());
        Self(Arc::new(receipt))
    }

    /// The receipt of the request. Its [`elapsed`](SendReceipt::elapsed) time includes the wait for the
    /// reply.
    #[must_use]
    pub fn receipt(&self) -> &SendReceipt {
        &self.0
    }
}

impl fmt::Display for MissingReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(receipt) = self;
        let id = receipt.message_id();
        let queue = receipt.queue();
        let ms = receipt.elapsed().as_millis();
        write!(f, "no reply: request {id} is stored in {queue}, and was not answered within {ms} ms")
    }
}

impl FailedOperation for MissingReply {
    fn name(&self) -> &'static str {
        "request-reply"
    }

    fn line(&self) -> FailureLine<'_> {
        let Self(receipt) = self;
        let code_id = RequestError::CODE_IDS[0];
        let mut line =
            FailureLine::new(code_id, Stage::AwaitingResponse, Certainty::Unknown, receipt.stage_clock());
        line.budget = receipt.budget();
        line.request = Some(SendRequest::CODE.0);
        line.peer = receipt.attempts().last().map(Attempt::peer);
        line
    }

    fn client_fields(&self) -> ClientFields<'_> {
        let queue = self.0.queue();
        ClientFields {
            broker: Some(queue.broker()),
            topic: Some(queue.topic()),
            queue_id: Some(queue.id()),
            attempt: self.0.attempts().last().map(Attempt::number),
            message_id: Some(self.0.message_id()),
        }
    }
}
