//! Errors of the embedded broker's own API.

use std::{io, net::SocketAddr, time::Duration};

use rocketmq_transport::{AclError, Excerpt};

use crate::embedded::refusal::RequestRefusal;

/// An error from starting or controlling an embedded broker.
///
/// Requires the `embedded-broker` feature.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EmbeddedBrokerError {
    /// A setting is out of range.
    #[error("{setting} {reason}")]
    Setting {
        /// The name of the setting.
        setting: &'static str,
        /// The allowed range.
        reason: &'static str,
    },
    /// The credentials are invalid, so no client could sign requests with them.
    #[error("the credentials cannot be used")]
    Credentials(#[from] AclError),
    /// A fault names a broker that does not exist.
    #[error("there is no broker-{index}: the brokers are numbered from 0, and there are {brokers}")]
    NoSuchBroker {
        /// The index of the missing broker.
        index: usize,
        /// The number of brokers.
        brokers: usize,
    },
    /// A fault names a replica that does not exist.
    #[error("broker-{broker} has no replica {id}: they are numbered from 1, and there are {replicas}")]
    NoSuchReplica {
        /// The index of the broker.
        broker: usize,
        /// The id of the missing replica.
        id: usize,
        /// The number of replicas.
        replicas: usize,
    },
    /// A topic configured on the builder could not be created.
    #[error("topic {:?} cannot be created", Excerpt::name(topic))]
    Topic {
        /// An [`Excerpt`] of its name.
        topic: String,
        /// The rule it breaks.
        source: TopicError,
    },
    /// A port cannot be bound, for example because it is in use.
    #[error("cannot listen on {address}")]
    Listen {
        /// The requested address.
        address: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The messages that a test waits for have not arrived.
    #[error("topic {:?} has {stored} of {expected} messages after {timeout:?}", Excerpt::name(topic))]
    NotStored {
        /// The name of the topic.
        topic: String,
        /// The expected number of messages.
        expected: usize,
        /// The number of messages actually stored.
        stored: usize,
        /// The timeout that expired.
        timeout: Duration,
    },
    /// A group has not consumed the messages that a test waits for.
    #[error(
        "group {:?} has not consumed topic {:?} after {timeout:?}: {reason}",
        Excerpt::name(group),
        Excerpt::name(topic)
    )]
    #[non_exhaustive]
    NotConsumed {
        /// The name of the group.
        group: String,
        /// The name of the topic.
        topic: String,
        /// A human-readable description of what was still unfinished.
        reason: String,
        /// The timeout that expired.
        timeout: Duration,
    },
}

impl EmbeddedBrokerError {
    /// The stable identifier of the failure: `RMQ-C22`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-C22"
    }
}

/// An error from creating a topic on an embedded broker. The message names the violated rule.
///
/// Requires the `embedded-broker` feature.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TopicError(String);

impl TopicError {
    /// The stable identifier of the failure: `RMQ-C22`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-C22"
    }
}

impl From<RequestRefusal> for TopicError {
    fn from(refusal: RequestRefusal) -> Self {
        Self(refusal.remark.into_owned())
    }
}
