//! Why a broker in a route cannot accept the topic's messages.

use std::{fmt, sync::Arc};

use rocketmq_transport::{Excerpt, PeerError};

/// A broker that is in a topic's route, but cannot accept the topic's messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnusableBroker {
    name: Arc<str>,
    defect: BrokerDefect,
}

impl UnusableBroker {
    pub(super) fn new(name: &str, defect: BrokerDefect) -> Self {
        Self { name: Excerpt::name(name).into_cow().into(), defect }
    }

    /// The name of the broker, as an [`Excerpt`].
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Why the broker is unusable.
    #[must_use]
    pub const fn defect(&self) -> &BrokerDefect {
        &self.defect
    }
}

impl fmt::Display for UnusableBroker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name, self.defect)
    }
}

/// Why no message can be sent to a broker, according to the name server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BrokerDefect {
    /// The topic is not writable at the broker.
    #[error("may not be written (permission {permission})")]
    NotWritable {
        /// The permission bits: 4 read, 2 write.
        permission: i32,
    },
    /// The topic has no writable queue at the broker.
    #[error("has no writable queue")]
    NoQueue,
    /// The topic has a fixed queue order that omits the broker.
    #[error("is not in the topic's order of queues")]
    NotInOrder,
    /// The topic has a fixed queue order, in which the broker's queue count is malformed.
    #[error("has an unreadable number of queues in the topic's order")]
    UnreadableOrder,
    /// The broker has no address.
    #[error("has no address")]
    NoAddress,
    /// Only replicas of the broker are registered. They accept no messages.
    #[error("has no master, only {replicas} of its replicas")]
    NoMaster {
        /// The number of replicas.
        replicas: usize,
    },
    /// The address of the master is invalid.
    #[error("has an address that cannot be used: {0}")]
    InvalidAddress(PeerError),
}

impl BrokerDefect {
    /// Whether the defect results from deliberate configuration. Other defects may be transient.
    pub(super) const fn is_intended(&self) -> bool {
        match self {
            Self::NotWritable { .. } | Self::NoQueue | Self::NotInOrder => true,
            Self::UnreadableOrder | Self::NoAddress | Self::NoMaster { .. } | Self::InvalidAddress(_) => {
                false
            }
        }
    }

    /// The stable identifier of the failure: `RMQ-C04`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-C04"
    }
}
