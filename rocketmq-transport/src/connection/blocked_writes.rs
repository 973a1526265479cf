//! Limits how long a blocked write holds up the requests behind it.
//!
//! A write that makes no progress, or whose caller has gone, may delay them for [`MAX_OBSTRUCTION`]. The
//! connection is then retired, and its unwritten requests fail as `NotStarted`, so that their callers can
//! send them elsewhere. Started requests continue, because the peer may only be pausing.

use std::{future::pending, time::Duration};

use tokio::time::{Instant, sleep, sleep_until};

use super::shared::ConnectionShared;
use crate::core::{failure::RetireReason, pending::Phase, request::Cancellation};

impl ConnectionShared {
    /// Enforces the limit. Never returns, and sets no timer while the socket accepts all writes.
    pub(super) async fn watch_writes(&self) -> ! {
        // An application that tolerates a longer silence also tolerates a longer stall.
        let limit = MAX_OBSTRUCTION.max(self.config.min_silence);
        let overdue = || self.obstruction().filter(|(since, _)| since.elapsed() >= limit);
        loop {
            if self.obstruction().is_none() {
                self.liveness.writes.until_blocked().await;
            }
            // Sleep even if the write has moved on, or each write to a saturated link would wake this task.
            let since = self.obstruction().map_or_else(Instant::now, |(since, _)| since);
            let Some(due) = since.checked_add(limit) else { pending::<!>().await };
            sleep_until(due).await;
            if overdue().is_some() {
                // If this process has stalled, the socket may hold responses that show progress.
                self.liveness.checks.catch_up().await;
            }
            if let Some((_, reason)) = overdue() {
                self.release_unwritten(reason);
                sleep(limit).await;
            }
        }
    }

    /// Whether the connection was retired because of the frame that is being written, and no caller is left.
    #[inline]
    pub(super) fn has_given_up_write(&self) -> bool {
        self.liveness.writes.abandoned_since().is_some()
            && matches!(self.table.phase(), Phase::Draining(RetireReason::AbandonedWrite, _))
            && self.table.pending() == 0
    }

    /// Since when the current write counts against the limit, and why.
    fn obstruction(&self) -> Option<(Instant, RetireReason)> {
        let stalled = self.liveness.write_stalled_since().map(|since| (since, RetireReason::Silence));
        let abandoned = match self.liveness.writes.abandoned_since() {
            Some(since) if self.lanes.len() > 0 => Some((since, RetireReason::AbandonedWrite)),
            // A frame that delays nobody is finished, so that its late response can still arrive.
            _ => None,
        };
        stalled.into_iter().chain(abandoned).min_by_key(|(since, _)| *since)
    }

    /// Retires the connection, and fails its unwritten requests.
    fn release_unwritten(&self, reason: RetireReason) {
        let now = Instant::now();
        self.retire(reason, now);
        match self.table.phase() {
            // The requests have nowhere to go: the channel has too many draining connections to open another,
            // or the transport is closing.
            Phase::Accepting | Phase::Draining(RetireReason::Closed, _) | Phase::Closed => {}
            Phase::Draining(..) => {
                let (mut records, _) = self.table.records(usize::MAX);
                // Wake the oldest callers first, so that they keep their order on the next connection.
                records.sort_by_key(|record| record.opaque.0.wrapping_sub(self.config.first_opaque));
                for record in &records {
                    let is_expired = record.terms.deadline.is_expired(now);
                    // The connection's timer reports an expired request as such. A started request ignores
                    // this cancellation.
                    if !is_expired {
                        self.cancel(record, Cancellation::NotStarted, now);
                    }
                }
            }
        }
        // The keeper closes the connection if no caller is left.
        self.keeper.notify();
    }
}

/// Long enough for a few TCP retransmissions, and short enough for a send with a generous timeout to move.
const MAX_OBSTRUCTION: Duration = Duration::from_secs(3);
