//! The connection that carries a pull.

use std::sync::OnceLock;

use rocketmq_transport::{LateAnswer, Transport};

use crate::{cluster::brokers::pull_pool::Lease, core::ClientCore};

#[derive(Clone, Copy)]
pub(super) enum Link<'a> {
    /// The bulk connection, which all pulls to a server share.
    Shared,
    /// The same, for a caller that needs the response's handle if the pull ends without it.
    Watched(&'a OnceLock<LateAnswer>),
    Dedicated(&'a Lease),
}

impl<'a> Link<'a> {
    pub(super) fn transport(self, client: &'a ClientCore) -> &'a Transport {
        match self {
            Self::Shared | Self::Watched(_) => &client.bulk,
            Self::Dedicated(lease) => lease.transport(),
        }
    }

    /// Reports that the pull was cancelled or has failed, and that its response may still arrive.
    pub(super) fn report_late(self, late: &LateAnswer, client: &ClientCore) {
        match self {
            Self::Shared => {}
            Self::Watched(slot) => drop(slot.set(late.clone())),
            Self::Dedicated(lease) => lease.extend_until(late.clone(), &client.tasks),
        }
    }
}
