//! The error of a failed send.

use std::{error::Error, fmt, sync::Arc, time::Duration};

use rocketmq_transport::{Certainty, Code, Excerpt, Stage, StageClock};

use super::{
    attempt::Attempt,
    attempts::Attempts,
    failure::{KindSummary, SendErrorKind},
    part::BatchPart,
};
use crate::{
    address::AnnouncedAddress, cluster::routes::FailureList, error::operation::PeerFailure,
    message::UniqueKey,
};

/// A send has failed. One pointer wide and cheap to clone.
///
/// [`certainty`](Self::certainty) covers all attempts: `Unknown` if a broker may have stored the message, else
/// `Refused` if a broker or a local limit refused it, else `NotSent`.
///
/// Its text includes the cause of each attempt, so it has no source. [`kind`](Self::kind) and
/// [`attempts`](Self::attempts) return the causes as values.
#[derive(Clone)]
pub struct SendError(Arc<SendReport>);

/// The facts about a failed send.
#[derive(Clone, Debug)]
pub(super) struct SendReport {
    pub(super) kind: SendErrorKind,
    /// The code of its requests.
    pub(super) request: Code,
    pub(super) topic: Arc<str>,
    pub(super) message_id: UniqueKey,
    /// The position of the message in its batch.
    pub(super) index: usize,
    pub(super) bytes: usize,
    pub(super) attempts: Attempts,
    /// The name servers that had not returned a route by the deadline.
    pub(super) name_servers: Vec<PeerFailure>,
    /// The address of a broker that could not be connected to, if the broker should announce another one.
    pub(super) announced: Option<AnnouncedAddress>,
    pub(super) clock: StageClock,
    pub(super) budget: Duration,
}

impl SendError {
    pub(super) fn new(report: SendReport) -> Self {
        // An invalid topic may have any length.
        let topic = Excerpt::name(&report.topic).into();
        Self(Arc::new(SendReport { topic, ..report }))
    }

    /// The error of one message, if `self` is that of its batch.
    pub(super) fn of_message(&self, part: &BatchPart) -> Self {
        Self(Arc::new(SendReport {
            message_id: part.message_id,
            index: part.index,
            bytes: part.bytes,
            clock: part.clock(&self.0.clock),
            budget: part.budget,
            ..SendReport::clone(&self.0)
        }))
    }

    /// Why the send failed: the failure of the last attempt, or what prevented the first one.
    #[must_use]
    pub fn kind(&self) -> &SendErrorKind {
        &self.0.kind
    }

    /// The stable identifier of the kind, as in `docs/errors.md`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        self.0.kind.code_id()
    }

    /// The stage that the send had reached at its end.
    #[must_use]
    pub fn stage(&self) -> Stage {
        match self.0.attempts.last() {
            Some(last) => last.stage(),
            None => self.0.clock.stage().unwrap_or(Stage::Route),
        }
    }

    /// Whether a broker may have stored the message, over all attempts.
    #[must_use]
    pub fn certainty(&self) -> Certainty {
        self.0.attempts.certainty().unwrap_or_else(|| self.0.kind.certainty())
    }

    /// The attempts in order. Of more than sixteen attempts, the first eight and the last eight.
    #[must_use]
    pub fn attempts(&self) -> &[Attempt] {
        self.0.attempts.list()
    }

    /// Whether [`attempts`](Self::attempts) lacks some of them.
    pub(super) fn is_abridged(&self) -> bool {
        self.0.attempts.is_abridged()
    }

    /// The name servers that were asked for the route of the topic and returned none, each with its error or the time
    /// it was silent. Empty if a route was known.
    #[must_use]
    pub fn name_servers(&self) -> &[PeerFailure] {
        match self.kind() {
            SendErrorKind::Route(error) => error.failures(),
            _ => &self.0.name_servers,
        }
    }

    /// The causes of a missing route as text.
    pub(super) fn route_failures(&self) -> FailureList<'_> {
        match self.kind() {
            SendErrorKind::Route(error) => error.causes(),
            _ => FailureList { name_servers: &self.0.name_servers, brokers: &[] },
        }
    }

    /// The address that a broker should not have announced, as text.
    pub(super) fn announced(&self) -> Option<&AnnouncedAddress> {
        self.0.announced.as_ref()
    }

    /// The topic of the message. An [`Excerpt`] if it is invalid.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.0.topic
    }

    /// The topic, for cloning.
    pub(super) fn shared_topic(&self) -> &Arc<str> {
        &self.0.topic
    }

    /// The id that the client gave the message, the same in all attempts: 32 hexadecimal digits. A broker that has
    /// stored the message knows it by this id.
    #[must_use]
    pub fn message_id(&self) -> &str {
        self.0.message_id.as_str()
    }

    /// The code of the requests that carried the message.
    pub(super) fn request_code(&self) -> Code {
        self.0.request
    }

    /// The position of the message in its batch.
    pub(super) fn index(&self) -> usize {
        self.0.index
    }

    /// The size of the body in bytes, after its compression.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.bytes
    }

    /// The time spent in each stage, over all attempts and the pauses between them.
    #[must_use]
    pub fn stage_clock(&self) -> &StageClock {
        &self.0.clock
    }

    /// The duration of the send.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.0.clock.elapsed()
    }

    /// The budget of the send. [`Duration::MAX`] means no limit.
    #[must_use]
    pub fn budget(&self) -> Duration {
        self.0.budget
    }
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let report = &*self.0;
        write!(f, "{} {}: message to {} ended in ", self.code_id(), KindSummary(&report.kind), report.topic)?;
        write!(f, "{} ({}) after {} ms of ", self.stage(), self.certainty(), self.elapsed().as_millis())?;
        match report.budget {
            Duration::MAX => f.write_str("no limit")?,
            budget => write!(f, "{} ms", budget.as_millis())?,
        }
        write!(f, "{}", self.route_failures())?;
        write!(f, "{}", report.attempts)?;
        self.announced().map_or(Ok(()), |announced| announced.fmt(f))
    }
}

impl fmt::Debug for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl Error for SendError {}
