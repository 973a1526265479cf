//! The result of one request, in a common form for responses, one-way writes and failures.

use std::sync::Arc;

use rocketmq_transport::{
    Certainty, Completed, LateAnswer, Opaque, PendingRequestOwner, Stage, StageClock, TransportError, Written,
};
use tokio::time::Instant;

use super::spec::{MessageKind, SendSpec};
use crate::{
    compatibility::UnsupportedFeature,
    producer::{
        outcome::error_kind::{self, AttemptFailure, SendErrorKind},
        policy::retry::Decision,
    },
    protocol::{
        produce::send::{ExtraFields, SendResponse, SendStatus},
        proxy::is_from_proxy,
    },
};

/// A request that has completed or failed.
pub(super) struct Exchange {
    /// `Ok(None)` for a one-way message that was written.
    pub(super) outcome: Result<Option<StoredResponse>, AttemptFailure>,
    pub(super) clock: StageClock,
    /// The connection that carried the request, and the request's id on it.
    pub(super) carrier: Option<(PendingRequestOwner, Opaque)>,
    pub(super) stage: Stage,
    /// Overrides the retry policy if the send itself cancelled the request.
    pub(super) decision: Option<Decision>,
    /// Whether the connection was still making write progress shortly before the request finished.
    pub(super) is_link_moving: bool,
    /// A handle to the outstanding response, if the request was abandoned.
    pub(super) late: Option<LateAnswer>,
}

impl Exchange {
    #[inline]
    fn new(
        outcome: Result<Option<StoredResponse>, AttemptFailure>,
        clock: StageClock,
        carrier: Option<(PendingRequestOwner, Opaque)>,
        stage: Stage,
    ) -> Self {
        Self { outcome, clock, carrier, stage, decision: None, is_link_moving: false, late: None }
    }

    /// Converts the transport's result, and decodes the response.
    #[inline]
    pub(super) fn read(spec: &SendSpec<'_>, result: Result<Completed, TransportError>) -> Self {
        let Completed { response, clock, generation, opaque, .. } = match result {
            Ok(completed) => completed,
            Err(error) => return Self::failed(error),
        };
        let mut outcome = error_kind::read(&response);
        match &mut outcome {
            Ok(_) => spec.producer.denials.record_stored(spec.message.topic()),
            Err(failure) if is_from_proxy(&response) => {
                spec.producer.denials.review(spec.message.shared_topic(), &mut failure.kind, Instant::now());
            }
            Err(_) => {}
        }
        if (spec.producer.client.trace.is_some() || spec.message.delay_property().is_some())
            && let Ok((_, stored)) = &mut outcome
        {
            stored.extra = Some(Arc::new(ExtraFields::read(&response)));
        }
        // The response may come before the last byte was written.
        let stage = clock.stage().unwrap_or(Stage::AwaitingResponse);
        let outcome = match outcome {
            Ok((status, copy)) if status != SendStatus::Stored && spec.needs_durability() => {
                Err(AttemptFailure {
                    kind: SendErrorKind::NotDurable { status },
                    certainty: Certainty::Unknown,
                    stray_half: (spec.kind == MessageKind::Half).then(|| Box::new(copy)),
                })
            }
            outcome => outcome.map(Some),
        };
        Self::new(outcome, clock, Some((generation, opaque)), stage)
    }

    /// The result of an attempt whose broker lacks a required feature.
    pub(super) fn unsupported(lack: UnsupportedFeature, mut clock: StageClock) -> Self {
        clock.stop(Instant::now());
        let failure = AttemptFailure::new(SendErrorKind::Unsupported(lack), Certainty::NotSent);
        Self::new(Err(failure), clock, None, Stage::Connect)
    }

    /// The result of a hedged attempt that is no longer needed. `clock` must be stopped.
    pub(super) fn superseded(
        clock: StageClock,
        carrier: Option<(PendingRequestOwner, Opaque)>,
        certainty: Certainty,
    ) -> Self {
        let failure = AttemptFailure::new(SendErrorKind::Superseded, certainty);
        Self::new(Err(failure), clock, carrier, clock.stage().unwrap_or(Stage::Connect))
    }

    /// The transport error, if the request failed with one.
    pub(super) fn transport_error(&self) -> Option<&TransportError> {
        self.outcome.as_ref().err()?.transport_error()
    }

    #[cold]
    pub(super) fn failed(error: TransportError) -> Self {
        let carrier = error.generation().zip(error.opaque());
        Self::new(Err(error.clone().into()), *error.stage_clock(), carrier, error.stage())
    }
}

impl From<Written> for Exchange {
    fn from(Written { clock, generation, opaque, .. }: Written) -> Self {
        Self::new(Ok(None), clock, Some((generation, opaque)), Stage::Writing)
    }
}

/// The response of a broker that has stored a message.
pub(crate) type StoredResponse = (SendStatus, SendResponse);
