//! The identity of a broker at one address.

use std::sync::Arc;

use rocketmq_transport::Peer;

/// A broker and the address of its master. Records about a broker apply to one address only, and not after a move.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BrokerAddress {
    pub(crate) name: Arc<str>,
    pub(crate) peer: Peer,
}
