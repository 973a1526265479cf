//! The identity of a broker at one address.

use std::sync::Arc;

use rocketmq_transport::Peer;

/// A broker and the address of its master. State keyed by this type no longer applies once the broker moves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BrokerAddress {
    pub(crate) name: Arc<str>,
    pub(crate) peer: Peer,
}
