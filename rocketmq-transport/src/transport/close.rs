//! Graceful shutdown of a transport.

use tokio::time::Instant;

use super::channel_sets::ChannelSets;
use crate::{
    channel::ChannelDeps, connect::until, core::pending::RequestCounts, runtime::tasks::TASK_END_GRACE,
};

/// The result of a graceful close.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CloseReport {
    /// Requests that succeeded during the close.
    pub finished: u64,
    /// Requests that timed out, were cancelled or lost their connection during the close.
    pub failed: u64,
    /// Requests that were aborted because they were still in flight when the time limit expired.
    pub abandoned: u64,
}

/// Closes all channels, and fails the requests still in flight at `bound`;
/// [`Transport::close`](crate::Transport::close) documents it.
pub(super) async fn close(sets: &ChannelSets, bound: Option<Instant>) -> CloseReport {
    // All sets share both.
    let ChannelDeps { closed, tasks, .. } = &sets.ordinary.deps;
    // Signal first, so that a channel created after the listing below opens no connection.
    closed.close();
    let all = sets.channels();
    let mut before = RequestCounts::default();
    for channel in &all {
        before.add(channel.counts());
        channel.retire();
    }
    let mut abandoned = 0;
    for channel in &all {
        abandoned += channel.drain(bound).await;
    }
    let limit = bound.and_then(|bound| bound.max(Instant::now()).checked_add(TASK_END_GRACE));
    let mut after = RequestCounts::default();
    for channel in &all {
        channel.ended(limit).await;
        after.add(channel.counts());
        channel.flush_log();
    }
    // A task that has not ended by then is in a runtime that is not driven.
    let _ = until(limit, tasks.ended()).await;
    CloseReport {
        finished: after.succeeded.saturating_sub(before.succeeded),
        failed: after.failed.saturating_sub(before.failed).saturating_sub(abandoned),
        abandoned,
    }
}
