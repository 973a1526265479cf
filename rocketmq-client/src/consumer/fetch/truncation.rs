//! Noticing that a queue has lost messages that were pulled.
//!
//! After a failover, a crash, or in a topic that was created again, new messages get the offsets of lost ones. A consumer that went on at its
//! offset would skip them.

use std::time::{Duration, SystemTime};

use rocketmq_transport::Peer;
use tokio::time::Instant;

use super::{
    position::QueuePosition,
    queue::{LastMessage, PullSeries},
    request::PullTarget,
};
use crate::{
    error::operation::OperationError,
    protocol::consume::pull::{PullResponse, PullStatus},
};

/// The last response of a master, if no request has failed since.
#[derive(Debug, Default)]
pub(super) struct Contact(Option<(Peer, PullSeries, Instant)>);

impl Contact {
    pub(super) fn new(master: &Peer, series: PullSeries) -> Self {
        Self(Some((master.clone(), series, Instant::now())))
    }

    /// Whether the queue was watched without a gap, so that it need not be checked.
    pub(super) fn is_unbroken(&self, master: &Peer, series: PullSeries) -> bool {
        self.0
            .as_ref()
            .is_some_and(|(peer, of, at)| (peer, *of) == (master, series) && at.elapsed() < MAX_GAP)
    }
}

/// Reads `last` again. Returns the response if the queue ends before it, or has another message in its place.
pub(super) async fn detect(
    target: PullTarget<'_>,
    last: LastMessage,
) -> Result<Option<PullResponse>, OperationError> {
    let settings = &target.fetcher.settings;
    let (status, response) = target.peek(last.offset, &settings.filter).await?;
    let is_lost = match status {
        PullStatus::Found(body) => !settings
            .messages(body, target.queue.queue.shared_broker())
            .flatten()
            .any(|message| message.header.stored_at() == last.stored_at),
        PullStatus::NoneMatches => true,
        PullStatus::NotFound | PullStatus::OffsetInvalid => response.max_offset <= last.offset,
        PullStatus::OffsetReset => false,
    };
    Ok(is_lost.then_some(response))
}

/// Where the new messages of a truncated queue begin, for a consumer that is at `offset` and has read it `since` that time.
pub(super) fn first_new(
    last: Option<LastMessage>,
    offset: i64,
    since: SystemTime,
    response: PullResponse,
) -> QueuePosition {
    let (missing, length) =
        (offset.abs_diff(response.max_offset), response.max_offset.abs_diff(response.min_offset));
    match last {
        Some(last) => QueuePosition::Time(last.stored_at + Duration::from_millis(1)),
        // Only the offset is known. A queue that lacks a little has lost its end, and one that lacks much is a new one.
        None if missing <= length / 5 => QueuePosition::Time(since),
        None => QueuePosition::Offset(response.min_offset),
    }
}

/// Shorter than the restart of a broker.
const MAX_GAP: Duration = Duration::from_secs(5);
