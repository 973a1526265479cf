//! Errors from a request to a single broker or name server.

use std::{error::Error, fmt, sync::Arc, time::Duration};

use rocketmq_transport::{
    Certainty, Code, ErrorChain, Excerpt, Peer, Stage, TransportError, TransportErrorKind,
};

use super::build::MAX_GROUP;
use crate::{
    address::{AddressTranslation, AnnouncedAddress},
    compatibility::UnsupportedFeature,
    message::validate::is_name_character,
};

/// An error from a request to a broker or name server.
///
/// The `Display` output includes the underlying causes, so `source` returns `None`.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum OperationError {
    /// The transport failed.
    #[error("{} {}{}", .0.code_id(), .0.reason(), times(.0))]
    Transport(TransportError),
    /// The peer responded with a status other than success. A name server without a route responds with
    /// code 17.
    #[error("answered {code}{}{}{}", if remark.is_empty() { "" } else { ": " }, Excerpt::text(remark), long_group_hint(*code, remark))]
    Answer {
        /// The status code.
        code: Code,
        /// An [`Excerpt`] of the peer's error message.
        remark: Arc<str>,
    },
    /// The peer's response could not be decoded.
    #[error("answered an unreadable {content}: {}", Excerpt::text(reason))]
    Unreadable {
        /// What was being decoded, such as `route` or `record`.
        content: &'static str,
        /// The decoding error.
        reason: Arc<dyn Error + Send + Sync>,
    },
    /// The name server URL, or a `dns://` name, did not return a list of name servers.
    #[error("returned no list of name servers: {}", ErrorChain::new(reason))]
    NoNameServerList {
        /// The cause.
        reason: Arc<dyn Error + Send + Sync>,
    },
    /// The peer did not respond before the caller's deadline.
    #[error("silent for {} ms", elapsed.as_millis())]
    Silent {
        /// How long the caller waited.
        elapsed: Duration,
    },
    /// The lookup of the peer's host name had not finished at the caller's deadline. Nothing was sent.
    #[error("unresolved after {} ms: the host is being resolved", elapsed.as_millis())]
    #[non_exhaustive]
    Resolving {
        /// How long the caller waited.
        elapsed: Duration,
    },
    /// The broker has no queue in which to store the consumer group's retry or dead letter.
    #[error(
        "broker {} cannot store a failed message of the group: it has retryQueueNums=0, or its retry topic has too few queues or is not writable",
        Excerpt::name(broker)
    )]
    #[non_exhaustive]
    NoRetryQueues {
        /// The name of the broker.
        broker: Arc<str>,
    },
    /// The peer does not support the operation. Nothing was sent.
    #[error("{} {}", .0.code_id(), .0)]
    Unsupported(UnsupportedFeature),
    /// The configured name server is really a proxy in local mode, whose routes point to its gRPC port.
    #[error(
        "is a proxy in local mode, whose routes name its gRPC port {announced}: use the name server (usually port 9876) instead"
    )]
    #[non_exhaustive]
    LocalProxy {
        /// The address in the route.
        announced: Peer,
    },
}

/// Returns a hint if `remark` reports a missing group whose name is too long. Brokers do not say why they did
/// not create the group.
fn long_group_hint(code: Code, remark: &str) -> String {
    const SUBSCRIPTION_GROUP_NOT_EXIST: Code = Code(26);
    let mut names = remark.split(|character| !is_name_character(character));
    if code == SUBSCRIPTION_GROUP_NOT_EXIST && names.any(|name| name.len() > MAX_GROUP) {
        format!(" (recent brokers do not create a group whose name has more than {MAX_GROUP} characters)")
    } else {
        String::new()
    }
}

impl OperationError {
    /// The error of a caller that has waited for `elapsed`, for the peer or for the lookup of its host.
    pub(crate) const fn unanswered(elapsed: Duration, is_resolving: bool) -> Self {
        if is_resolving { Self::Resolving { elapsed } } else { Self::Silent { elapsed } }
    }

    /// Whether retries to the same peer will keep failing until a certificate, a setting or the server
    /// changes.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(self, Self::Transport(error) if error.kind().is_permanent())
            || matches!(self, Self::Unsupported(_) | Self::LocalProxy { .. })
    }

    /// Whether the peer's version or response shows that it does not support the operation.
    pub(crate) const fn is_unsupported(&self) -> bool {
        matches!(self, Self::Unsupported(_) | Self::Answer { code: Code::REQUEST_CODE_NOT_SUPPORTED, .. })
    }

    /// The stable identifier of the failure, which `docs/errors.md` explains.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        match self {
            Self::Transport(error) => error.code_id(),
            Self::Answer { .. } | Self::NoRetryQueues { .. } => "RMQ-C08",
            Self::Unreadable { .. } => "RMQ-C09",
            Self::NoNameServerList { .. } | Self::LocalProxy { .. } => "RMQ-C05",
            Self::Silent { .. } | Self::Resolving { .. } => "RMQ-T01",
            Self::Unsupported(lack) => lack.code_id(),
        }
    }

    /// The stage in which the request failed. For [`Silent`](Self::Silent), this is the furthest stage that
    /// it may have reached.
    #[must_use]
    pub fn stage(&self) -> Stage {
        match self {
            Self::Transport(error) => error.stage(),
            Self::Answer { .. }
            | Self::Unreadable { .. }
            | Self::Silent { .. }
            | Self::NoRetryQueues { .. } => Stage::AwaitingResponse,
            Self::NoNameServerList { .. } | Self::LocalProxy { .. } => Stage::Route,
            Self::Unsupported(_) | Self::Resolving { .. } => Stage::Connect,
        }
    }
}

/// Formats the time spent in each stage if `error` is a timeout. Empty otherwise.
fn times(error: &TransportError) -> String {
    match error.kind() {
        TransportErrorKind::DeadlineExpired => error.stage_clock().in_brackets().to_string(),
        _ => String::new(),
    }
}

impl From<TransportError> for OperationError {
    fn from(error: TransportError) -> Self {
        Self::Transport(error)
    }
}

impl From<UnsupportedFeature> for OperationError {
    fn from(lack: UnsupportedFeature) -> Self {
        Self::Unsupported(lack)
    }
}

/// Not derived, because the reason may quote untrusted text from the peer.
impl fmt::Debug for OperationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OperationError({:?})", ErrorChain::new(self))
    }
}

/// An [`OperationError`], together with the broker or name server at which it occurred.
#[derive(Clone)]
pub struct PeerFailure {
    broker: Option<Arc<str>>,
    peer: Peer,
    error: OperationError,
    /// The broker's announced address, if it is probably unreachable from this network. That is rare, and the
    /// box keeps each `Result` with this error small.
    announced: Option<Box<AnnouncedAddress>>,
    /// Whether the attempts before the last one may have taken effect.
    pub(crate) earlier: Certainty,
}

impl fmt::Debug for PeerFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PeerFailure({self})")
    }
}

impl PeerFailure {
    /// A failure at a name server.
    pub(crate) const fn name_server(peer: Peer, error: OperationError) -> Self {
        Self { broker: None, peer, error, announced: None, earlier: Certainty::NotSent }
    }

    /// A failure at the broker `name`.
    pub(crate) fn broker_named(name: &Arc<str>, peer: Peer, error: OperationError) -> Self {
        Self {
            broker: Some(Excerpt::name(name).into()),
            peer,
            error,
            announced: None,
            earlier: Certainty::NotSent,
        }
    }

    /// Records the broker's announced address if it is the likely cause of the failure.
    pub(crate) fn with_addresses(mut self, addresses: &AddressTranslation) -> Self {
        if let OperationError::Transport(error) = &self.error {
            self.announced = addresses.announced(error).map(Box::new);
        }
        self
    }

    pub(crate) fn announced(&self) -> Option<&AnnouncedAddress> {
        self.announced.as_deref()
    }

    /// The broker's name, as an [`Excerpt`]. `None` for a name server.
    #[must_use]
    pub fn broker(&self) -> Option<&str> {
        self.broker.as_deref()
    }

    /// The address of the peer.
    #[must_use]
    pub const fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Why the operation failed.
    #[must_use]
    pub const fn error(&self) -> &OperationError {
        &self.error
    }

    /// The stable identifier of the failure, which `docs/errors.md` explains.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        self.error.code_id()
    }

    /// The stage in which the last request failed.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.error.stage()
    }
}

impl fmt::Display for PeerFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(broker) = &self.broker {
            write!(f, "{broker} ")?;
        }
        write!(f, "{} {}", self.peer, self.error)
    }
}

impl Error for PeerFailure {}
