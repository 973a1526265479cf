//! Errors of the embedded broker's own API.

use std::{io, net::SocketAddr, time::Duration};

use rocketmq_transport::{AclError, Excerpt};

use crate::embedded::refusal::RequestRefusal;

/// An embedded broker that could not be started, or could not do what a test has asked for.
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
    /// No client could sign a request with the credentials.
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
    /// A topic that the settings name was refused.
    #[error("topic {:?} cannot be created", Excerpt::name(topic))]
    Topic {
        /// An [`Excerpt`] of its name.
        topic: String,
        /// The rule it breaks.
        source: TopicError,
    },
    /// A port cannot be listened on, for example because it is in use.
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
        /// The number of messages that was waited for.
        expected: usize,
        /// The number of messages that the topic has.
        stored: usize,
        /// How long the wait was.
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
        /// What the wait was still for, as a text for people.
        reason: String,
        /// How long the wait was.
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

/// A topic that cannot be created; the text names the rule it breaks.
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
