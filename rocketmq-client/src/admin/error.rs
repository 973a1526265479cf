//! The error of admin calls.

use std::{fmt, slice, sync::Arc};

use rocketmq_transport::{Certainty, Code, Excerpt, Peer, Stage};

use crate::{
    cluster::{
        requests::retry::combined,
        routes::{FailureList, RouteErrorKind},
    },
    error::operation::{OperationError, PeerFailure},
    message::{MessageError, queue::MessageQueue},
    protocol::{code, status::is_access_refusal},
};

/// An error from an [`Admin`](crate::Admin) call.
///
/// The `Display` output includes the underlying causes, so `source` returns `None`.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The name of the topic is invalid.
    #[error("{0}")]
    InvalidTopic(MessageError),
    /// No name server that responded has a route for the topic.
    #[error("{} topic not found: {}", RouteErrorKind::CODE_IDS[0], .0)]
    TopicNotFound(String),
    /// No name server has returned a usable response.
    #[error("{} no name server answered{}", RouteErrorKind::CODE_IDS[2], name_servers(.0))]
    NameServers(Vec<PeerFailure>),
    /// None of the selected brokers has a running master. The text is `broker NAME`, `cluster NAME` or
    /// `any broker`.
    #[error("no running master is known for {}", Excerpt::text(.0))]
    NoMaster(String),
    /// Some brokers have not created the topic, or have not confirmed it: see [`PeerFailure::certainty`].
    #[error("{} of {} brokers {} created the topic: {}", .failures.len(), .failures.len() + .created.len(), have_not(.failures), List(.failures))]
    Incomplete {
        /// The names of the brokers that have created the topic.
        created: Vec<Arc<str>>,
        /// The failures at the other brokers.
        failures: Vec<PeerFailure>,
    },
    /// The configured address is a proxy or a broker rather than a name server. Apache's proxy serves routes,
    /// but not the lists of topics and brokers.
    #[error(
        "{peer} is a proxy or a broker: this call needs the address of a name server (a proxy serves routes, offsets, sends, and pull and group consumers)"
    )]
    #[non_exhaustive]
    NotNameServer {
        /// The address.
        peer: Peer,
    },
    /// The name of the consumer group is invalid.
    #[error("the consumer group is invalid: it must consist of 1 to 255 letters, digits, %, |, _ and -")]
    InvalidGroup,
    /// The consumer group does not exist. The text is its name, or `NAME at broker NAME`.
    #[error("consumer group not found: {0}")]
    GroupNotFound(String),
    /// A [reset of one queue](crate::ResetPoint::Offset) does not identify exactly one queue or its offset is
    /// out of range, or a broker [cannot carry out the reset](crate::Admin::reset_offsets). Nothing was
    /// changed at that broker.
    #[error("the reset is not possible: {0}")]
    InvalidReset(String),
    /// A request to one broker has failed.
    #[error("{}{}", List(slice::from_ref(.0)), hint(.0))]
    Broker(Box<PeerFailure>),
    /// A broker before 5.2 did not notify the running members of the [reset of this
    /// queue](crate::ResetPoint::Offset), so their commits undo it.
    #[error("the commits of running members undo the reset of {0}: stop the members, and reset again")]
    ResetUndone(MessageQueue),
}

impl AdminError {
    /// The error for a listing that every name server failed to return.
    pub(super) fn of_list(failures: Vec<PeerFailure>) -> Self {
        match failures.iter().find(|failure| has_status(failure, Code::REQUEST_CODE_NOT_SUPPORTED)) {
            Some(failure) => Self::NotNameServer { peer: failure.peer().clone() },
            None => Self::NameServers(failures),
        }
    }

    /// The error for a valid `topic` whose route no name server returned.
    pub(super) fn of_route(topic: &str, failures: Vec<PeerFailure>) -> Self {
        let mut responses = failures.iter().filter_map(|failure| match failure.error() {
            OperationError::Answer { code, .. } => Some(*code),
            _ => None,
        });
        // Ignore name servers that are down: any name server that knows the brokers also knows their topics.
        let is_unknown = responses.next().is_some_and(|first| {
            first == code::TOPIC_NOT_EXIST && responses.all(|code| code == code::TOPIC_NOT_EXIST)
        });
        if is_unknown { Self::TopicNotFound(topic.to_owned()) } else { Self::NameServers(failures) }
    }

    /// Turns a broker's rejection or undecodable response into `Ok(None)`. Other errors are passed on.
    pub(crate) fn unless_answered<T>(self) -> Result<Option<T>, Self> {
        use OperationError::{Answer, Unreadable};
        match &self {
            Self::Broker(failure) if matches!(failure.error(), Answer { .. } | Unreadable { .. }) => Ok(None),
            _ => Err(self),
        }
    }

    /// Whether a broker has refused the user as such, and not for lack of a permission.
    pub(super) fn refuses_credentials(&self) -> bool {
        matches!(self, Self::Broker(failure) if matches!(failure.error(), OperationError::Answer { remark, .. }
            if is_access_refusal(remark) && !remark.contains(" permission ")))
    }

    /// Whether a broker has responded with `status`.
    pub(super) fn has_status(&self, status: Code) -> bool {
        matches!(self, Self::Broker(failure) if has_status(failure, status))
    }

    /// The stable identifier of the failure, which `docs/errors.md` explains.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        match self {
            Self::InvalidTopic(error) => error.code_id(),
            Self::TopicNotFound(_) => "RMQ-C03",
            Self::NoMaster(_) => "RMQ-C04",
            Self::NameServers(_) => "RMQ-C05",
            Self::NotNameServer { .. } => "RMQ-C08",
            Self::Incomplete { .. } | Self::ResetUndone(_) => "RMQ-C19",
            Self::InvalidGroup | Self::GroupNotFound(_) | Self::InvalidReset(_) => "RMQ-C16",
            Self::Broker(failure) => failure.code_id(),
        }
    }

    /// The furthest stage that a failed broker request reached, or [`Stage::Route`] if the call failed
    /// without one.
    #[must_use]
    pub fn stage(&self) -> Stage {
        match self {
            Self::Incomplete { failures, .. } => {
                failures.iter().map(PeerFailure::stage).max().unwrap_or(Stage::Route)
            }
            Self::Broker(failure) => failure.stage(),
            Self::ResetUndone(_) => Stage::AwaitingResponse,
            Self::InvalidTopic(_)
            | Self::InvalidGroup
            | Self::InvalidReset(_)
            | Self::GroupNotFound(_)
            | Self::TopicNotFound(_)
            | Self::NameServers(_)
            | Self::NoMaster(_)
            | Self::NotNameServer { .. } => Stage::Route,
        }
    }

    /// Whether a broker may have made the change. A change that only some brokers made is also reported as
    /// [`Certainty::Unknown`].
    #[must_use]
    pub fn certainty(&self) -> Certainty {
        match self {
            Self::Incomplete { created, .. } if !created.is_empty() => Certainty::Unknown,
            Self::Incomplete { failures, .. } => {
                failures.iter().map(PeerFailure::certainty).fold(Certainty::NotSent, combined)
            }
            Self::Broker(failure) => failure.certainty(),
            Self::ResetUndone(_) => Certainty::Unknown,
            Self::InvalidTopic(_)
            | Self::InvalidGroup
            | Self::InvalidReset(_)
            | Self::GroupNotFound(_)
            | Self::TopicNotFound(_)
            | Self::NameServers(_)
            | Self::NoMaster(_)
            | Self::NotNameServer { .. } => Certainty::NotSent,
        }
    }
}

/// Whether the peer has responded with `status`.
pub(super) fn has_status(failure: &PeerFailure, status: Code) -> bool {
    matches!(failure.error(), OperationError::Answer { code, .. } if *code == status)
}

const fn name_servers(failures: &[PeerFailure]) -> FailureList<'_> {
    FailureList { name_servers: failures, brokers: &[] }
}

/// A proxy rejects most admin requests as unsupported.
fn hint(failure: &PeerFailure) -> &'static str {
    if has_status(failure, Code::REQUEST_CODE_NOT_SUPPORTED) {
        "; if this is a proxy, use the name servers behind it"
    } else {
        ""
    }
}

fn have_not(failures: &[PeerFailure]) -> &'static str {
    let is_unanswered = |failure: &PeerFailure| {
        failure.certainty() == Certainty::Unknown && !matches!(failure.error(), OperationError::Answer { .. })
    };
    if failures.iter().any(is_unanswered) { "have not confirmed that they" } else { "have not" }
}

/// Displays comma-separated failures, followed by advice if an announced address looks unreachable.
struct List<'a>(&'a [PeerFailure]);

impl fmt::Display for List<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, failure) in self.0.iter().enumerate() {
            write!(f, "{}{failure}", if index == 0 { "" } else { ", " })?;
        }
        self.0.iter().find_map(PeerFailure::announced).map_or(Ok(()), |announced| announced.fmt(f))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_creation_is_not_refused_if_one_broker_has_carried_it_out() {
        let busy = OperationError::Answer { code: Code::SYSTEM_BUSY, remark: "".into() };
        for (created, expected) in [(vec![], Certainty::Refused), (vec!["a".into()], Certainty::Unknown)] {
            let failures = vec![PeerFailure::broker_named(&"b".into(), "b:1".parse().unwrap(), busy.clone())];
            assert_eq!(AdminError::Incomplete { created, failures }.certainty(), expected);
        }
    }
}
