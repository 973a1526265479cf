//! Closing a channel.

use std::sync::Arc;

use tokio::time::Instant;

use super::state::Channel;
use crate::{
    connect::until,
    connection::Connection,
    core::{
        failure::{CloseCause, RetireReason},
        generation::PendingRequestOwner,
        pending::Phase,
    },
};

impl Channel {
    /// Retires all connections, after the transport was closed.
    pub(crate) fn retire(&self) {
        let now = Instant::now();
        let mut connections = self.connections.lock();
        let dial = connections.take_dial();
        let open = connections.open.clone();
        drop(connections);
        drop(dial);
        open.iter().for_each(|connection| connection.shared.retire(RetireReason::Closed, now));
        self.keeper.notify();
    }

    /// Retires the connection `generation`, if it is still open.
    pub(crate) fn retire_connection(&self, generation: PendingRequestOwner, reason: RetireReason) {
        if let Some(connection) = self.open_connection(generation) {
            connection.shared.retire(reason, Instant::now());
        }
    }

    /// Closes the connection `generation` if it is retired and no caller waits. Returns whether it is closed.
    pub(crate) fn close_retired(&self, generation: PendingRequestOwner) -> bool {
        self.open_connection(generation).is_none_or(|connection| match connection.shared.table.phase() {
            Phase::Draining(reason, _) if connection.shared.table.pending() == 0 => {
                connection.stop(CloseCause::Retired(reason), None);
                true
            }
            phase => matches!(phase, Phase::Closed),
        })
    }

    /// Waits until the connection `generation` has closed. Cancel safe.
    pub(crate) async fn connection_ended(&self, generation: PendingRequestOwner) {
        if let Some(connection) = self.open_connection(generation) {
            connection.ended().await;
        }
    }

    fn open_connection(&self, generation: PendingRequestOwner) -> Option<Arc<Connection>> {
        self.connections.lock().open.iter().find(|open| open.shared.owner() == generation).cloned()
    }

    /// Waits for in-flight requests to finish. At `bound`, aborts the remaining requests and returns their
    /// number. Cancel safe.
    pub(crate) async fn drain(&self, bound: Option<Instant>) -> u64 {
        let open = self.connections.lock().open.clone();
        let mut abandoned = 0;
        for connection in open {
            if until(bound, connection.ended()).await.is_none() {
                abandoned += connection.shared.table.counts().pending;
                connection.stop(CloseCause::Closed, None);
            }
        }
        abandoned
    }

    /// Waits for the connections to close. A connection that is still open at `limit` is in a runtime that is
    /// not being driven, so its requests are failed from here; its tasks exit when they are next polled.
    /// Cancel safe.
    pub(crate) async fn ended(&self, limit: Option<Instant>) {
        let open = self.connections.lock().open.clone();
        for connection in open {
            if until(limit, connection.ended()).await.is_none() {
                connection.shared.close(&CloseCause::Closed, Instant::now());
            }
        }
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        let mut connections = self.connections.lock();
        connections.is_evicted = true;
        let dial = connections.take_dial();
        let open = std::mem::take(&mut connections.open);
        drop(connections);
        drop(dial);
        open.iter().for_each(|connection| connection.stop(CloseCause::Closed, None));
        self.keeper.notify();
        self.flush_log();
        self.deps.metrics.channel_closed();
    }
}
