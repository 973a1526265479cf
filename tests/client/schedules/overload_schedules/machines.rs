//! Runs the client and the cluster in separate runtimes, so that the cluster keeps running while the client
//! stalls.
//!
//! Each runtime has its own paused clock. They alternate on one thread, a millisecond at a time. That doubles
//! the cost of a run, so schedules without a stall use a single runtime.

use std::{io, ptr, sync::Arc, time::Duration};

use rocketmq_transport::{Connecting, Connector, DialOptions, Peer};
use tokio::{
    runtime::{Handle, Runtime},
    task::yield_now,
    time::{Instant, advance, sleep},
};

use crate::support::network::MS;

pub(super) struct Machines<'a> {
    client: &'a Runtime,
    cluster: &'a Runtime,
    /// The time that has passed on both clocks.
    elapsed: Duration,
}

impl<'a> Machines<'a> {
    pub(super) fn new(client: &'a Runtime, cluster: &'a Runtime) -> Self {
        Self { client, cluster, elapsed: Duration::ZERO }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// Calls `action` with the clock of the cluster.
    pub(super) fn at_cluster<T>(&self, action: impl FnOnce() -> T) -> T {
        let _context = self.cluster.enter();
        action()
    }

    /// The start of the simulation, by the clock of the cluster.
    pub(super) fn cluster_start(&self) -> Instant {
        self.at_cluster(Instant::now) - self.elapsed
    }

    /// A connector for the client whose links and servers run in the cluster's runtime.
    pub(super) fn connector(&self, inner: impl Connector + 'static) -> Arc<dyn Connector> {
        Arc::new(Remote { inner: Arc::new(inner), runtime: self.cluster.handle().clone() })
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        self.elapsed += time;
        if ptr::eq(self.client, self.cluster) {
            return self.client.block_on(async { sleep(time).await });
        }
        for _ in 0..time.as_millis() {
            self.client.block_on(async { sleep(MS).await });
            self.cluster.block_on(async { sleep(MS).await });
        }
    }

    /// Runs only the cluster for `time`. The client then resumes in the worst order: its expired timers fire
    /// before it reads the responses in its sockets.
    pub(super) fn stall_client(&mut self, time: Duration) {
        assert!(!ptr::eq(self.client, self.cluster), "a stall needs two runtimes");
        self.client.block_on(async {
            // A task that is ready now must not see the later time before the cluster has reached it.
            for _ in 0..16 {
                yield_now().await;
            }
            // This wakes the tasks whose timers expire, and returns before they run.
            advance(time).await;
        });
        self.cluster.block_on(async { sleep(time).await });
        self.elapsed += time;
    }
}

/// Dials in another runtime, so that the tasks spawned by the dial run there.
#[derive(Debug)]
struct Remote {
    inner: Arc<dyn Connector>,
    runtime: Handle,
}

impl Connector for Remote {
    fn connect<'a>(&'a self, peer: &'a Peer, options: DialOptions) -> Connecting<'a> {
        let inner = Arc::clone(&self.inner);
        let peer = peer.clone();
        let dial = self.runtime.spawn(async move { inner.connect(&peer, options).await });
        Box::pin(async move { dial.await.map_err(io::Error::other)? })
    }
}
