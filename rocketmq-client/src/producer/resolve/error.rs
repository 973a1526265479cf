//! The errors of `Producer::resolve_unknown`.

use std::{error::Error, fmt, sync::Arc, time::Duration};

use rocketmq_transport::{Certainty, Excerpt, Stage};

use crate::{
    cluster::routes::{FailureList, RouteError},
    error::operation::PeerFailure,
    message::MessageError,
};

/// The error of [`Producer::resolve_unknown`](crate::Producer::resolve_unknown): it is still unknown whether
/// the message was stored. One pointer wide and cheap to clone.
///
/// The `Display` output includes each broker's failure, so `source` returns `None`. Use [`kind`](Self::kind)
/// to inspect the failures.
#[derive(Clone)]
pub struct ResolveError(Arc<ResolveReport>);

/// The facts about a failed resolution.
#[derive(Debug)]
pub(super) struct ResolveReport {
    pub(super) kind: ResolveErrorKind,
    pub(super) topic: Arc<str>,
    pub(super) message_id: Arc<str>,
    pub(super) elapsed: Duration,
    pub(super) budget: Duration,
}

impl ResolveError {
    pub(super) fn new(report: ResolveReport) -> Self {
        // An invalid topic or message id may have any length.
        let topic = &report.topic;
        let message_id = &report.message_id;
        let topic = Excerpt::name(topic).into();
        let message_id = Excerpt::name(message_id).into();
        Self(Arc::new(ResolveReport { topic, message_id, ..report }))
    }

    /// The kind of failure.
    #[must_use]
    pub fn kind(&self) -> &ResolveErrorKind {
        &self.0.kind
    }

    /// The stable identifier of the kind, as in `docs/errors.md`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        self.0.kind.code_id()
    }

    /// An [`Excerpt`] of the message's topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.0.topic
    }

    /// An [`Excerpt`] of the message id.
    #[must_use]
    pub fn message_id(&self) -> &str {
        &self.0.message_id
    }

    /// How long the call took.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.0.elapsed
    }

    /// The call's time budget. [`Duration::MAX`] means no limit.
    #[must_use]
    pub fn budget(&self) -> Duration {
        self.0.budget
    }

    /// The furthest stage that a failed query reached, or [`Stage::Route`] if no broker was queried.
    #[must_use]
    pub fn stage(&self) -> Stage {
        let ResolveErrorKind::Unanswered { failures, .. } = self.kind() else { return Stage::Route };
        failures.iter().map(PeerFailure::stage).max().unwrap_or(Stage::Route)
    }

    /// Always [`Certainty::Unknown`]: a failed query says nothing about whether the message is stored.
    #[must_use]
    pub fn certainty(&self) -> Certainty {
        Certainty::Unknown
    }
}

impl fmt::Display for ResolveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ResolveReport { kind, topic, message_id, elapsed, budget } = &*self.0;
        write!(f, "{} {kind}: message {message_id} of {topic}, ", kind.code_id())?;
        write!(f, "after {} ms of ", elapsed.as_millis())?;
        match *budget {
            Duration::MAX => f.write_str("no limit")?,
            budget => write!(f, "{} ms", budget.as_millis())?,
        }
        match kind {
            ResolveErrorKind::Route(error) => write!(f, "{}", error.causes())?,
            ResolveErrorKind::Unanswered { failures, not_found } => {
                for (index, failure) in failures.iter().enumerate() {
                    write!(f, "{} {failure}", if index == 0 { "; brokers:" } else { "," })?;
                }
                not_found.iter().try_for_each(|broker| write!(f, ", {broker} not found"))?;
            }
            ResolveErrorKind::DeadlineExpired { name_servers } => {
                write!(f, "{}", FailureList { name_servers, brokers: &[] })?;
            }
            ResolveErrorKind::InvalidTopic(_)
            | ResolveErrorKind::BlankMessageId
            | ResolveErrorKind::NotUnknown
            | ResolveErrorKind::Closed => {}
        }
        Ok(())
    }
}

/// Prints one line, to keep `unwrap` output short. `{:#?}` shows every field.
impl fmt::Debug for ResolveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() { fmt::Debug::fmt(&self.0, f) } else { write!(f, "ResolveError({self})") }
    }
}

impl Error for ResolveError {}

/// Why it could not be determined whether a message is stored.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResolveErrorKind {
    /// The topic is invalid. No broker was asked.
    #[error(transparent)]
    InvalidTopic(MessageError),
    /// The message id is blank. No broker was asked.
    #[error("the message id is blank")]
    BlankMessageId,
    /// The outcome of the send is known: see [`SendError::certainty`](crate::SendError::certainty). No broker
    /// was asked.
    #[error("no attempt has an unknown outcome")]
    NotUnknown,
    /// The budget was used up before a broker could be asked.
    #[error("deadline expired")]
    DeadlineExpired {
        /// The name servers that had not returned a route, each with its error or the time spent waiting for
        /// it.
        name_servers: Vec<PeerFailure>,
    },
    /// No route for the topic was found, so the brokers are unknown.
    #[error("{}", .0.kind())]
    Route(RouteError),
    /// Some brokers could not be queried, and the others did not find the message.
    #[error("{} of {} brokers could not be queried", failures.len(), failures.len() + not_found.len())]
    Unanswered {
        /// The brokers whose queries failed, in order of failure.
        failures: Vec<PeerFailure>,
        /// The names of the brokers that did not find the message, each as an [`Excerpt`].
        not_found: Vec<Arc<str>>,
    },
    /// The producer was shut down.
    #[error("the producer was shut down")]
    Closed,
}

impl ResolveErrorKind {
    /// The error codes specific to this enum, which `docs/errors.md` explains. [`code_id`](Self::code_id) can
    /// also return the codes of a send.
    pub const CODE_IDS: [&'static str; 2] = ["RMQ-C11", "RMQ-C12"];

    /// The stable identifier of the kind.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        match self {
            Self::InvalidTopic(_) | Self::BlankMessageId => "RMQ-C01",
            Self::DeadlineExpired { .. } => "RMQ-C02",
            Self::Route(error) => error.code_id(),
            Self::Closed => "RMQ-C10",
            Self::NotUnknown => Self::CODE_IDS[0],
            Self::Unanswered { .. } => Self::CODE_IDS[1],
        }
    }
}
