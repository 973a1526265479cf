//! Connection state shared by callers, the reader, the writer and the channel's maintenance task (the
//! keeper).

use std::sync::Arc;

use tokio::{sync::Notify, time::Instant};

use super::{
    deadlines::{CallerTimer, Deadlines},
    keeper_signal::KeeperSignal,
    liveness::Liveness,
    partial_frames::PartialFrames,
};
use crate::{
    config::TransportConfig,
    core::{
        failure::{CloseCause, RetireReason},
        generation::PendingRequestOwner,
        pending::{Expiry, GenerationLanes, GenerationTable, PendingRequestTable, Refused, TimerChange},
        request::RequestRecord,
        sync::atomic::{AtomicBool, Ordering::Relaxed},
    },
    io::pool::BufferPool,
    runtime::stall::StallMeter,
};

/// The state of one connection that its tasks and its callers share.
#[derive(Debug)]
pub(crate) struct ConnectionShared {
    pub(crate) config: Arc<TransportConfig>,
    pub(crate) table: Arc<GenerationTable>,
    pub(crate) lanes: GenerationLanes,
    pub(crate) deadlines: Deadlines,
    pub(crate) liveness: Liveness,
    pub(crate) stalls: StallMeter,
    pub(crate) heads: Arc<BufferPool>,
    pub(crate) keeper: Arc<KeeperSignal>,
    pub(super) partial_frames: PartialFrames,
    /// The tables of all connections of the transport.
    pub(super) pending: Arc<PendingRequestTable>,
    /// Notified when a late response arrives, and when tombstones are evicted.
    pub(super) late: Arc<Notify>,
    /// Set before the table is drained. The lock of the table publishes it, hence `Relaxed`.
    pub(super) has_ended: AtomicBool,
}

impl ConnectionShared {
    /// For a connection that was opened at `now` and whose tasks run in the current runtime.
    pub(crate) fn new(
        config: Arc<TransportConfig>,
        pending: Arc<PendingRequestTable>,
        keeper: Arc<KeeperSignal>,
        heads: Arc<BufferPool>,
        now: Instant,
    ) -> Self {
        let table = pending.open(config.first_opaque, config.opaques_per_connection);
        Self {
            config,
            lanes: table.lanes(),
            table,
            deadlines: Deadlines::new(),
            liveness: Liveness::new(now),
            stalls: StallMeter::default(),
            heads,
            keeper,
            partial_frames: PartialFrames::new(),
            pending,
            late: Arc::default(),
            has_ended: AtomicBool::new(false),
        }
    }

    pub(crate) fn owner(&self) -> PendingRequestOwner {
        self.table.owner()
    }

    /// Registers a request and queues its frame. If a timer is returned, the caller must poll it.
    #[inline]
    pub(crate) fn submit(
        &self,
        record: &Arc<RequestRecord>,
        now: Instant,
    ) -> Result<Option<CallerTimer>, Refused> {
        let timer = self.deadlines.caller_timer(&record.terms);
        let expiry = if timer.is_some() { Expiry::ByCaller } else { Expiry::ByConnection };
        if self.table.submit(record, expiry, now)? == TimerChange::Earlier {
            self.deadlines.notify_earlier();
        }
        self.stalls.watch(now);
        Ok(timer)
    }

    /// Records that frames are about to be written. Notifies the keeper if it has to watch for the end of
    /// this burst.
    #[inline]
    pub(crate) fn mark_used(&self, now: Instant) {
        self.liveness.usage.mark_used(now);
        if self.liveness.usage.take_shrunk() {
            self.keeper.notify();
        }
    }

    /// Releases memory left over from a burst, and asks the writer and reader to do the same. Returns `false`
    /// if so many requests are pending that another call is needed later.
    pub(crate) fn shrink(&self, now: Instant) -> bool {
        // Set first, so that a use from now on notifies the keeper again.
        self.liveness.usage.begin_shrinking(now);
        self.heads.shrink();
        self.lanes.shrink();
        let is_done = self.table.shrink();
        if is_done {
            self.liveness.usage.finish_shrinking(now);
            self.liveness.checks.request();
        } else {
            self.liveness.usage.take_shrunk();
        }
        is_done
    }

    /// Stops accepting requests and lets those in flight finish.
    ///
    /// Silence, timeouts and abandoned writes do not retire the connection if the maximum number of draining
    /// connections already have waiting callers. Such connections stay open, so their number would otherwise
    /// grow without bound.
    pub(crate) fn retire(&self, reason: RetireReason, now: Instant) {
        let by_evidence =
            matches!(reason, RetireReason::Silence | RetireReason::Timeout | RetireReason::AbandonedWrite);
        if !(by_evidence && self.keeper.is_crowded()) && self.table.retire(reason, now) {
            self.partial_frames.release();
            self.keeper.metrics.retired(reason);
            let (peer, generation) = (&self.keeper.peer, self.owner().get());
            if reason == RetireReason::Closed {
                tracing::debug!(%peer, generation, %reason, "connection retired");
            } else {
                tracing::info!(%peer, generation, %reason, "connection retired");
            }
            self.keeper.notify();
        }
    }

    /// Refuses all further requests, since the connection ends with `cause`.
    pub(crate) fn close_table(&self, cause: &CloseCause) {
        let phase = self.table.close();
        self.partial_frames.release();
        self.keeper.metrics.disconnected(phase, cause);
    }

    /// Fails all pending requests, after the writer has stopped and the reader has read what the socket held.
    pub(crate) fn close(&self, cause: &CloseCause, now: Instant) {
        self.has_ended.store(true, Relaxed);
        self.stalls.rest(now);
        self.close_table(cause);
        self.lanes.close();
        for record in self.table.drain() {
            record.close(cause, now);
        }
        self.lanes.clear();
        self.late.notify_waiters();
        self.pending.remove(self.owner());
    }
}
