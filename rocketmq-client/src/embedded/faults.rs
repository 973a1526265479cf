//! Selecting the servers that a fault or an outage affects.

use crate::embedded::{error::EmbeddedBrokerError, state::ServerRole};

/// Selects the servers of an [`EmbeddedBroker`](crate::EmbeddedBroker) that a fault or an outage affects.
///
/// Requires the `embedded-broker` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultSite {
    /// The name server.
    NameServer,
    /// All masters and replicas. Each server counts its requests and connections separately.
    EveryBroker,
    /// One master, by index: 0 selects `broker-0`.
    Broker(usize),
    /// One replica.
    Replica {
        /// The index of its master.
        broker: usize,
        /// The replica's id, starting at 1.
        id: usize,
    },
}

impl FaultSite {
    /// Checks that the site exists in a cluster of `brokers` masters with `replicas` replicas each.
    pub(crate) const fn check(self, brokers: usize, replicas: usize) -> Result<(), EmbeddedBrokerError> {
        match self {
            Self::Broker(index) | Self::Replica { broker: index, .. } if index >= brokers => {
                Err(EmbeddedBrokerError::NoSuchBroker { index, brokers })
            }
            Self::Replica { broker, id } if id == 0 || id > replicas => {
                Err(EmbeddedBrokerError::NoSuchReplica { broker, id, replicas })
            }
            Self::NameServer | Self::EveryBroker | Self::Broker(_) | Self::Replica { .. } => Ok(()),
        }
    }

    pub(crate) fn includes(self, server: ServerRole) -> bool {
        match self {
            Self::NameServer => server == ServerRole::NameServer,
            Self::EveryBroker => server != ServerRole::NameServer,
            Self::Broker(index) => server == ServerRole::Broker { index, id: 0 },
            Self::Replica { broker, id } => server == ServerRole::Broker { index: broker, id },
        }
    }
}
