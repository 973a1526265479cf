//! The result of one request in the transport.

use std::sync::Arc;

use rocketmq_transport::{
    Certainty, Completed, Opaque, PendingRequestOwner, Stage, StageClock, TransportError, Written,
};

use crate::{
    compatibility::UnsupportedFeature,
    core::trace::MessageTrace,
    message::Message,
    producer::outcome::error_kind::{self, AttemptFailure, SendErrorKind},
    protocol::produce::send::{ExtraFields, SendResponse, SendStatus},
};

/// A request that has ended in the transport.
pub(super) struct Exchange {
    /// `None` for a one-way message.
    pub(super) outcome: Result<Option<StoredResponse>, AttemptFailure>,
    pub(super) clock: StageClock,
    pub(super) carrier: Option<(PendingRequestOwner, Opaque)>,
    pub(super) stage: Stage,
}

impl Exchange {
    /// The end of a request that has carried `message`, which may be recorded in a trace topic.
    #[inline]
    pub(super) fn completed(
        completed: Completed,
        message: &Message,
        trace: Option<&Arc<MessageTrace>>,
    ) -> Self {
        let Completed { response, clock, generation, opaque, .. } = completed;
        let mut outcome = error_kind::read(&response);
        if (trace.is_some() || message.delay_property().is_some())
            && let Ok((_, stored)) = &mut outcome
        {
            stored.extra = Some(Arc::new(ExtraFields::read(&response)));
        }
        Self {
            outcome: outcome.map(Some),
            // The response may come before the last byte was written.
            stage: clock.stage().unwrap_or(Stage::AwaitingResponse),
            clock,
            carrier: Some((generation, opaque)),
        }
    }

    /// The end of an attempt whose broker lacks something. `clock` is stopped.
    pub(super) fn unsupported(lack: UnsupportedFeature, clock: StageClock) -> Self {
        let failure =
            AttemptFailure { kind: SendErrorKind::Unsupported(lack), certainty: Certainty::NotSent };
        Self { outcome: Err(failure), clock, carrier: None, stage: Stage::Connect }
    }

    /// The end of an attempt that is no longer needed, in the stage of `clock`, which is stopped.
    pub(super) fn superseded(
        clock: StageClock,
        carrier: Option<(PendingRequestOwner, Opaque)>,
        certainty: Certainty,
    ) -> Self {
        let failure = AttemptFailure { kind: SendErrorKind::Superseded, certainty };
        Self { outcome: Err(failure), clock, carrier, stage: clock.stage().unwrap_or(Stage::Connect) }
    }

    /// The error of the transport, if that has ended the request.
    pub(super) fn transport_error(&self) -> Option<&TransportError> {
        self.outcome.as_ref().err()?.transport_error()
    }

    #[cold]
    pub(super) fn failed(error: TransportError) -> Self {
        Self {
            clock: *error.stage_clock(),
            carrier: error.generation().zip(error.opaque()),
            stage: error.stage(),
            outcome: Err(error.into()),
        }
    }
}

impl From<Written> for Exchange {
    fn from(Written { clock, generation, opaque, .. }: Written) -> Self {
        Self { outcome: Ok(None), clock, carrier: Some((generation, opaque)), stage: Stage::Writing }
    }
}

/// The response of a broker that has stored a message.
pub(super) type StoredResponse = (SendStatus, SendResponse);
