//! Why it could not be determined whether a message is stored.

use std::{error::Error, fmt, sync::Arc, time::Duration};

use rocketmq_transport::{Certainty, Excerpt, Stage};

use crate::{
    cluster::routes::{FailureList, RouteError},
    error::operation::PeerFailure,
    message::MessageError,
};

/// It could not be determined whether a message is stored. One pointer wide and cheap to clone.
///
/// Its text includes the failure of each broker, so it has no source. [`kind`](Self::kind) returns the failures as
/// values.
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
        let (topic, message_id) = (&report.topic, &report.message_id);
        let (topic, message_id) = (Excerpt::name(topic).into(), Excerpt::name(message_id).into());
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

    /// An [`Excerpt`] of the topic of the message.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.0.topic
    }

    /// An [`Excerpt`] of the id of the message.
    #[must_use]
    pub fn message_id(&self) -> &str {
        &self.0.message_id
    }

    /// The duration of the resolution.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.0.elapsed
    }

    /// The budget. [`Duration::MAX`] means no limit.
    #[must_use]
    pub fn budget(&self) -> Duration {
        self.0.budget
    }

    /// The furthest stage of the failed requests to brokers. [`Stage::Route`] if the call ended before them.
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

/// One line, as `unwrap` prints it. `{:#?}` shows every field.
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
    /// The outcome of the send is known: see [`SendError::certainty`](crate::SendError::certainty). No broker was
    /// asked.
    #[error("no attempt is unknown")]
    NotUnknown,
    /// The budget was used up before a broker could be asked.
    #[error("deadline expired")]
    DeadlineExpired {
        /// The name servers that were asked for the route and had not returned one, each with its error or the time it
        /// was silent.
        name_servers: Vec<PeerFailure>,
    },
    /// No route for the topic was found, so the brokers are unknown.
    #[error("{}", .0.kind())]
    Route(RouteError),
    /// No broker that has answered has the message, and some have not answered.
    #[error("{} of {} brokers did not say", failures.len(), failures.len() + not_found.len())]
    Unanswered {
        /// The brokers that have not answered, in the order in which they failed.
        failures: Vec<PeerFailure>,
        /// The names of the brokers that do not know the message, each as an [`Excerpt`].
        not_found: Vec<Arc<str>>,
    },
    /// The producer was shut down.
    #[error("the producer was shut down")]
    Closed,
}

impl ResolveErrorKind {
    /// The identifiers of this enum that [`code_id`](Self::code_id) returns. `docs/errors.md` explains them. The others
    /// are those of a send.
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
