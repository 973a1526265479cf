//! Why a request has no reply.

use std::{fmt, sync::Arc};

use rocketmq_transport::{Certainty, FailureLine, Stage};
use tokio::time::Instant;

use crate::{
    message::received::CorruptMessage,
    observe::log::{ClientFields, FailedOperation},
    producer::outcome::{attempts::Attempt, error::SendError, receipt::SendReceipt},
    protocol::{operation::Operation, produce::send::SendRequest},
};

/// Why [`Producer::request`](crate::Producer::request) has returned no reply. Cheap to clone.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// No broker has confirmed that it has stored the request, and no reply came. [`SendError::certainty`] says whether a
    /// broker may have stored it all the same.
    #[error(transparent)]
    Send(#[from] SendError),
    /// A broker has stored the request, and no reply came by the deadline or the shutdown of the producer. A consumer may have
    /// processed the request.
    #[error("{} {}", Self::CODE_IDS[0], .0)]
    NoReply(MissingReply),
    /// The reply came, and cannot be read.
    #[error("{} the reply cannot be read", Self::CODE_IDS[1])]
    CorruptReply(#[source] CorruptMessage),
}

impl RequestError {
    /// The identifiers of this enum that [`code_id`](Self::code_id) returns. `docs/errors.md` explains them. The others are those
    /// of [`SendErrorKind`](crate::SendErrorKind).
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

    /// The stage in which the send ended, or [`Stage::AwaitingResponse`] if the request is stored.
    #[must_use]
    pub fn stage(&self) -> Stage {
        match self {
            Self::Send(error) => error.stage(),
            Self::NoReply(_) | Self::CorruptReply(_) => Stage::AwaitingResponse,
        }
    }
}

/// A request that a broker has stored, and that had no reply in time.
#[derive(Clone)]
pub struct MissingReply(Arc<SendReceipt>);

impl fmt::Debug for MissingReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MissingReply({self})")
    }
}

impl MissingReply {
    /// For the receipt of the request, whose wait ends now.
    pub(crate) fn new(mut receipt: SendReceipt) -> Self {
        // The last stage of the send is that in which the reply was awaited.
        receipt.sent.clock.stop(Instant::now());
        Self(Arc::new(receipt))
    }

    /// The receipt of the request. Its [`elapsed`](SendReceipt::elapsed) time includes the wait for the reply.
    #[must_use]
    pub fn receipt(&self) -> &SendReceipt {
        &self.0
    }
}

impl fmt::Display for MissingReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(receipt) = self;
        let (id, queue, ms) = (receipt.message_id(), receipt.queue(), receipt.elapsed().as_millis());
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
