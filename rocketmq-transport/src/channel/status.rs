//! A channel's status: usage, in-flight requests and failure logs.

use std::{future::poll_fn, ops::Range, sync::Arc, task::Poll, time::Duration};

use tokio::{sync::MutexGuard, time::Instant};

use super::state::Channel;
use crate::{
    connection::Connection,
    core::{
        failure::RetireReason,
        generation::PendingRequestOwner,
        pending::{Counters, RequestCounts},
    },
    error::TransportError,
    io::peer::Peer,
    observe::{
        FailureLine, LogDecision, in_flight::InFlight, request_failed, requests_failed, usage::PeerUsage,
    },
    runtime::tasks::current_runtime,
};

impl Channel {
    pub(crate) fn peer(&self) -> &Peer {
        &self.peer
    }

    /// For a request that got no connection, records in its error when data was last received from the peer.
    #[cold]
    pub(super) fn not_connected(&self, error: TransportError) -> TransportError {
        error.last_received(self.last_received())
    }

    pub(crate) fn last_received(&self) -> Option<Instant> {
        self.connections.lock().last_received()
    }

    /// How long the transport's runtime was stalled during `period`, as observed by dials and connections.
    pub(crate) fn stalled_during(&self, period: &Range<Instant>) -> Option<Duration> {
        let runtime = self.deps.tasks.runtime();
        let connections = self.connections.lock();
        // Ignore connections in a runtime that the transport no longer uses. It may be stalled forever, but
        // delays no new request.
        let in_use = connections.open.iter().filter(|open| open.shared.deadlines.run_in(runtime));
        let meters = in_use.map(|open| &open.shared.stalls).chain([&*self.dial_stalls]);
        meters.filter_map(|meter| meter.stalled_during(period)).max()
    }

    /// Logs a failed request, or counts it if the log is rate-limited. Returns `true` if the channel's
    /// maintenance task (the keeper) must log the count later.
    pub(crate) fn log_failure(&self, error: &TransportError) -> bool {
        let key = FailureLine::of(error).key();
        match self.failures.record_with_cause(key, &error.reason().to_string(), error.clone(), Instant::now())
        {
            LogDecision::Write(error) => {
                request_failed(&error, self.counts().pending);
                false
            }
            LogDecision::Suppress { report_at } => report_at.is_some(),
        }
    }

    /// Logs all failures that were only counted so far.
    pub(crate) fn flush_log(&self) {
        self.failures.take_all().iter().for_each(requests_failed);
        self.keeper.unsolicited.flush();
    }

    /// Called after a request times out. Retires the connection if its runtime may not be running, so that
    /// the next request connects in a live runtime.
    pub(crate) fn check_runtime(&self) {
        let Some(current) = self.current.load_full() else { return };
        if !current.shared.deadlines.run_in(current_runtime()) {
            self.deps.tasks.probe();
            if !current.shared.deadlines.run_in(self.deps.tasks.runtime()) {
                current.shared.retire(RetireReason::Standstill, Instant::now());
            }
        }
    }

    /// Shortens the current reconnect backoff to the minimum.
    pub(crate) fn shorten_backoff(&self) {
        self.connections.lock().backoff.shorten(&self.deps.config);
    }

    /// Whether the connection should be probed: it has been silent for longer than `max_silence`, or the last
    /// connection to a previously responsive peer was lost before its first response.
    pub(crate) fn needs_check(&self, max_silence: Duration, now: Instant) -> bool {
        let received = self.usable_connection(now).map(|current| {
            let liveness = &current.shared.liveness;
            (
                liveness.reads.last_received().unwrap_or_else(|| liveness.opened()),
                liveness.reads.last_response().is_some(),
            )
        });
        match received {
            Some((last, _)) if now.saturating_duration_since(last) > max_silence => true,
            Some((_, true)) => false,
            Some((_, false)) | None => self.connections.lock().was_lost(&self.deps.config, now),
        }
    }

    /// The generation of the current connection. `None` if the next request opens another one.
    pub(crate) fn generation(&self, now: Instant) -> Option<PendingRequestOwner> {
        self.usable_connection(now).map(|current| current.shared.owner())
    }

    /// The highest version that the peer has reported on the current connection.
    pub(crate) fn peer_version(&self, now: Instant) -> Option<i32> {
        self.usable_connection(now)?.shared.liveness.peer_version.get()
    }

    fn usable_connection(&self, now: Instant) -> Option<Arc<Connection>> {
        self.current.load_full().filter(|current| {
            let is_idle = current.shared.liveness.usage.is_idle(now, self.deps.config.max_idle);
            current.shared.table.is_accepting() && !is_idle
        })
    }

    /// Waits until no other request probes the current connection. Cancel safe.
    pub(crate) async fn probe_turn(&self) -> MutexGuard<'_, ()> {
        self.probe_turn.lock().await
    }

    /// Waits until the reader of each open connection has processed what its socket holds. Cancel safe.
    pub(crate) async fn catch_up(&self) {
        let open = self.connections.lock().open.clone();
        // Wait concurrently, so that their time limits do not add up.
        let mut waits =
            Vec::from_iter(open.iter().map(|open| Box::pin(open.shared.liveness.checks.catch_up())));
        poll_fn(|cx| {
            waits.retain_mut(|wait| wait.as_mut().poll(cx).is_pending());
            if waits.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Adds the requests in flight to a snapshot of up to `max`.
    pub(crate) fn add_in_flight(&self, in_flight: &mut InFlight, max: usize) {
        let open = self.connections.lock().open.clone();
        for connection in open {
            in_flight.add(&self.peer, &connection.shared.table, max);
        }
    }

    pub(crate) fn usage(&self) -> PeerUsage {
        let (used, [control, data, long_poll]) = self.budget.used();
        let connections = self.connections.lock();
        let RequestCounts { pending, tombstones, counters, .. } = connections.counts();
        let open = connections.open.len();
        let queued = connections.open.iter().map(|connection| connection.shared.lanes.len() as u64).sum();
        drop(connections);
        let Counters { dropped_peer_requests, late, unsolicited } = counters;
        PeerUsage {
            peer: self.peer.clone(),
            connections: open,
            used,
            control,
            data,
            long_poll,
            pending,
            queued,
            tombstones,
            dropped_peer_requests,
            late,
            unsolicited,
        }
    }

    /// Request counts over all connections, including closed ones.
    pub(crate) fn counts(&self) -> RequestCounts {
        self.connections.lock().counts()
    }

    /// Whether the channel's keeper is running in the transport's current runtime.
    pub(crate) fn has_keeper(&self) -> bool {
        let runtime = self.deps.tasks.runtime();
        runtime.is_some() && self.connections.lock().keeper_runtime == runtime
    }

    /// Wakes the keeper to check the channel.
    pub(crate) fn notify_keeper(&self) {
        self.keeper.notify();
    }
}
