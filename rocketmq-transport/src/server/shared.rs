//! State shared by the connections of a server.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize},
};

use super::config::ServerConfig;

/// State shared by the connections of a server. Cheap to clone.
pub(super) struct ServerShared<R> {
    pub(super) responder: Arc<R>,
    pub(super) config: ServerConfig,
    pub(super) counters: Arc<ServerCounters>,
}

impl<R> ServerShared<R> {
    pub(super) fn new(responder: Arc<R>, config: ServerConfig) -> Self {
        Self { responder, config, counters: Arc::default() }
    }
}

impl<R> Clone for ServerShared<R> {
    fn clone(&self) -> Self {
        let responder = Arc::clone(&self.responder);
        let counters = Arc::clone(&self.counters);
        Self { responder, config: self.config, counters }
    }
}

/// These counters synchronise no other memory, hence `Relaxed` everywhere.
#[derive(Debug, Default)]
pub(super) struct ServerCounters {
    /// Open connections.
    pub(super) open: AtomicUsize,
    /// Received frames that were not requests.
    pub(super) ignored: AtomicU64,
}
