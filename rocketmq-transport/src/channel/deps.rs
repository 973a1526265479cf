//! Dependencies shared by all of a transport's channels.

use std::sync::Arc;

use crate::{
    config::{TransportConfig, peer_requests::PeerRequestHandler, signer::Signer},
    connect::Connector,
    core::{budget::BudgetTree, pending::PendingRequestTable},
    observe::Metrics,
    runtime::{close_signal::CloseSignal, tasks::Tasks},
};

/// Dependencies shared by all of a transport's channels. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ChannelDeps {
    pub(crate) config: Arc<TransportConfig>,
    pub(crate) connector: Arc<dyn Connector>,
    pub(crate) signer: Option<Arc<dyn Signer>>,
    /// Handles the requests that peers send, within the budgets of `peer_requests`.
    pub(crate) handler: Option<Arc<dyn PeerRequestHandler>>,
    pub(crate) peer_requests: BudgetTree,
    pub(crate) pending: Arc<PendingRequestTable>,
    pub(crate) closed: CloseSignal,
    pub(crate) tasks: Tasks,
    pub(crate) metrics: Metrics,
}
