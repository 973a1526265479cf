//! The brokers that are stopped.

use std::{collections::BTreeSet, net::SocketAddr};

use crate::runtime::sync::{Mutex, MutexGuard};

/// The addresses of stopped masters and replicas. The name server has no routes to them.
#[derive(Debug, Default)]
pub(crate) struct StoppedServers(Mutex<BTreeSet<SocketAddr>>);

impl StoppedServers {
    pub(crate) fn add(&self, address: SocketAddr) {
        self.lock().insert(address);
    }

    pub(crate) fn remove(&self, address: SocketAddr) {
        self.lock().remove(&address);
    }

    pub(crate) fn contains(&self, address: SocketAddr) -> bool {
        self.lock().contains(&address)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<SocketAddr>> {
        // Ignoring poison is safe: every update is a single set operation.
        self.0.lock()
    }
}
