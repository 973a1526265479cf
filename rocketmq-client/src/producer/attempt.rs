//! One attempt of a send.

use std::{fmt, time::Duration};

use rocketmq_transport::{
    Certainty, Excerpt, Opaque, Peer, PendingRequestOwner, Stage, TransportError, TransportErrorKind,
};

use super::{
    failure::{AttemptFailure, SendErrorKind},
    plan::AttemptPlan,
};
use crate::{message::queue::MessageQueue, observe::span};

/// One attempt of a send: the broker, the stage reached, and the outcome.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub(super) number: u32,
    pub(super) queue: MessageQueue,
    pub(super) peer: Peer,
    pub(super) carrier: Option<(PendingRequestOwner, Opaque)>,
    pub(super) stage: Stage,
    pub(super) elapsed: Duration,
    pub(super) plan: AttemptPlan,
    /// Boxed, so that a successful attempt is small.
    pub(super) failure: Option<Box<AttemptFailure>>,
}

impl Attempt {
    /// The number of the attempt within the send, from 1.
    #[must_use]
    pub const fn number(&self) -> u32 {
        self.number
    }

    /// The queue that the message was sent to.
    #[must_use]
    pub const fn queue(&self) -> &MessageQueue {
        &self.queue
    }

    /// The name of the broker.
    #[must_use]
    pub fn broker(&self) -> &str {
        self.queue.broker()
    }

    /// The address of the broker.
    #[must_use]
    pub const fn peer(&self) -> &Peer {
        &self.peer
    }

    /// The connection that carried the request. `None` if the request was not written.
    #[must_use]
    pub fn generation(&self) -> Option<PendingRequestOwner> {
        self.carrier.map(|(generation, _)| generation)
    }

    /// The opaque of the request on that connection. `None` if the request was not written.
    #[must_use]
    pub fn opaque(&self) -> Option<Opaque> {
        self.carrier.map(|(_, opaque)| opaque)
    }

    /// The stage that the attempt reached.
    #[must_use]
    pub const fn stage(&self) -> Stage {
        self.stage
    }

    /// Whether the broker may have stored the message. `None` if it has.
    #[must_use]
    pub fn certainty(&self) -> Option<Certainty> {
        self.failure.as_ref().map(|failure| failure.certainty)
    }

    /// The duration of the attempt.
    #[must_use]
    pub const fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// The time that the attempt got.
    #[must_use]
    pub const fn plan(&self) -> &AttemptPlan {
        &self.plan
    }

    /// Why the attempt failed. `None` if the broker has stored the message.
    #[must_use]
    pub fn error(&self) -> Option<&SendErrorKind> {
        self.failure.as_ref().map(|failure| &failure.kind)
    }

    /// Adds an event to the span of the send.
    #[cold]
    pub(super) fn add_to_span(&self) {
        tracing::debug!(
            target: span::TARGET,
            attempt = self.number,
            broker = &*Excerpt::name(self.broker()).into_cow(),
            peer = %self.peer,
            stage = self.stage.as_str(),
            certainty = self.certainty().map(Certainty::as_str),
            code_id = self.error().map(SendErrorKind::code_id),
            elapsed_ms = u64::try_from(self.elapsed.as_millis()).unwrap_or(u64::MAX),
            "attempt"
        );
    }

    /// Whether `next` was made right after this attempt, and both found no connection to the same broker.
    pub(super) fn is_repeated_by(&self, next: &Self) -> bool {
        let unconnected = |attempt: &Self| {
            attempt.stage == Stage::Connect && attempt.certainty() == Some(Certainty::NotSent)
        };
        self.number + 1 == next.number && self.peer == next.peer && unconnected(self) && unconnected(next)
    }

    /// The error of the transport, if that is why the attempt failed.
    pub(super) fn transport_error(&self) -> Option<&TransportError> {
        self.failure.as_deref()?.transport_error()
    }
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", Excerpt::name(self.broker()), self.peer, self.stage)?;
        if let Some(AttemptFailure { kind, certainty }) = self.failure.as_deref() {
            write!(f, " {certainty} {} ({kind}", kind.code_id())?;
            self.transport_error().map_or(Ok(()), |error| write!(f, "{}", TimeoutDetails(error)))?;
            f.write_str(")")?;
        }
        write!(f, " {} ms", self.elapsed.as_millis())
    }
}

/// Details of an expired deadline: whether anything was received from the broker after the request was written, and how
/// long the client stood still.
struct TimeoutDetails<'a>(&'a TransportError);

impl fmt::Display for TimeoutDetails<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(error) = self;
        if !matches!(error.kind(), TransportErrorKind::DeadlineExpired) {
            return Ok(());
        }
        match (error.received_since_written(), error.last_heard()) {
            (Some(true), Some(heard)) => write!(f, ", heard {} ms before", heard.as_millis())?,
            (Some(_), _) => f.write_str(", silent since written")?,
            (None, _) => {}
        }
        match error.client_stalled() {
            Some(stalled) => write!(f, ", client stalled for {} ms", stalled.as_millis()),
            None => Ok(()),
        }
    }
}
