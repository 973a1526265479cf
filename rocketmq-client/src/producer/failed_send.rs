//! A failed send in the log.

use std::fmt;

use rocketmq_transport::FailureLine;

use super::{attempt::Attempt, error::SendError, failure::SendErrorKind};
use crate::observe::log::{ClientFields, FailedOperation};

/// A failed send in the log. Its text is the reason.
#[derive(Debug)]
pub(super) struct FailedSend(pub(super) SendError);

impl FailedOperation for FailedSend {
    fn name(&self) -> &'static str {
        "send"
    }

    /// The whole send, with the connection of its last attempt.
    fn line(&self) -> FailureLine<'_> {
        let Self(error) = self;
        let (stage, certainty) = (error.stage(), error.certainty());
        let mut line = FailureLine::new(error.code_id(), stage, certainty, error.stage_clock());
        if let Some(last) = error.attempts().last() {
            if let Some(failure) = last.transport_error() {
                line = line.caused_by(failure);
            }
            line.peer = Some(last.peer());
            line.generation = last.generation();
            line.opaque = last.opaque().map(|opaque| opaque.0);
            line.request = Some(error.request_code().0);
        }
        line.budget = error.budget();
        line.bytes = error.bytes() as u64;
        if let SendErrorKind::QueueSaturated(refusal) = error.kind() {
            line.admission = Some(*refusal);
        }
        line
    }

    fn client_fields(&self) -> ClientFields<'_> {
        let last = self.0.attempts().last();
        ClientFields {
            broker: last.map(Attempt::broker),
            topic: Some(self.0.topic()),
            queue_id: last.map(|last| last.queue().id()),
            attempt: last.map(Attempt::number),
        }
    }
}

impl fmt::Display for FailedSend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.kind() {
            // The text of the kind includes the name servers.
            kind @ SendErrorKind::Route(_) => kind.fmt(f)?,
            kind => write!(f, "{kind}{}", self.0.route_failures())?,
        }
        self.0.announced().map_or(Ok(()), |announced| announced.fmt(f))
    }
}
