//! Noticing that a queue has lost messages that were pulled.
//!
//! After a failover, a crash, or in a topic that was created again, new messages get the offsets of lost ones. A consumer that went on at its
//! offset would skip them.

use std::{
    ops::Range,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use rocketmq_transport::{Peer, RequestDeadline};
use tokio::time::{Instant, sleep};

use super::{
    buffer::{Epoch, QueueState, StoredMessage},
    fetcher::Queue,
    request::PullTarget,
};
use crate::{
    cluster::retry::call_options,
    consumer::{
        filter::MessageFilter,
        offset_store::OffsetStore,
        position::{QueuePosition, log_move, single},
    },
    core::ClientCore,
    error::operation::OperationError,
    message::queue::MessageQueue,
    offsets::OffsetError,
    protocol::{
        admin::runtime_info::GetRuntimeInfo,
        consume::pull::{PullResponse, PullStatus},
        operation,
    },
};

/// The last response of a server, if no request has failed since.
#[derive(Debug, Default)]
pub(super) struct Contact(Option<(Peer, Epoch, Instant)>);

impl Contact {
    pub(super) fn new(server: &Peer, epoch: Epoch) -> Self {
        Self(Some((server.clone(), epoch, Instant::now())))
    }

    /// Whether the queue was watched without a gap, so that it need not be checked.
    pub(super) fn is_unbroken(&self, server: &Peer, epoch: Epoch) -> bool {
        self.0.as_ref().is_some_and(|(peer, of, at)| (peer, *of) == (server, epoch) && at.elapsed() < MAX_GAP)
    }
}

/// Reads `known` again. Returns the response if the queue ends before it, or has another message in its place.
pub(super) async fn detect(
    target: &PullTarget<'_>,
    known: StoredMessage,
) -> Result<Option<PullResponse>, OperationError> {
    let (found, response) = message_at(target, known.offset).await?;
    let is_lost = found.map_or(response.max_offset <= known.offset, |found| found != known);
    Ok(is_lost.then_some(response))
}

/// Whether the master says that it no longer has the last message that was pulled.
pub(super) async fn has_lost_last(queue: &Queue) -> bool {
    let known = PullTarget::master(queue).zip(queue.read(|state| state.last_message).flatten());
    let Some((master, last)) = known else { return false };
    matches!(detect(&master, last).await, Ok(Some(_)))
}

async fn message_at(
    target: &PullTarget<'_>,
    offset: i64,
) -> Result<(Option<StoredMessage>, PullResponse), OperationError> {
    let (status, response) = target.peek(offset, &MessageFilter::All).await?;
    let PullStatus::Found(body) = status else { return Ok((None, response)) };
    let mut messages =
        target.queue.topic().settings.messages(body, target.queue.name.shared_broker()).flatten();
    let found = messages
        .find(|it| it.header.queue_offset().saturating_add(response.offset_delta.unwrap_or(0)) == offset);
    Ok((found.map(|it| StoredMessage { offset, stored_at: it.header.stored_at() }), response))
}

/// Notices a topic that is deleted and created again between two pulls, or while one is held: no request fails then. Never ends.
pub(super) async fn watch(queue: &Queue) {
    let mut searched = None;
    sleep(FIRST_CHECK).await;
    loop {
        let state = queue.read(|state| {
            (state.seek_epoch(), state.checked_message.zip(state.last_message), waits_at(state))
        });
        // After a failure, the next check asks again.
        match state {
            Some((epoch, Some((checked, last)), _)) if checked != last => {
                _ = check(queue, epoch, checked, last).await
            }
            Some((epoch, None, Some(offset @ 1..))) if searched != Some(epoch) => {
                searched = find_last(queue, epoch, offset - 1).await.map(|()| epoch);
            }
            _ => {}
        }
        sleep(MAX_GAP).await;
    }
}

/// The offset of the pull in flight.
fn waits_at(queue: &QueueState) -> Option<i64> {
    queue.next_offset().filter(|_| queue.activity.idle_since.is_none())
}

/// If the queue still has `checked`, it had `last` as well when that was pulled. Otherwise the next pull begins by looking for `checked`.
async fn check(queue: &Queue, epoch: Epoch, checked: StoredMessage, last: StoredMessage) -> Option<()> {
    let is_lost = detect(&PullTarget::master(queue)?, checked).await.ok()?.is_some();
    queue.update(|state| match (state.seek_epoch() == epoch, is_lost) {
        (true, true) => {
            state.last_message = Some(checked);
            state.interrupt();
        }
        (true, false) => state.checked_message = Some(last),
        (false, _) => {}
    })
}

/// Remembers the message before the position of a queue that has pulled none.
async fn find_last(queue: &Queue, epoch: Epoch, offset: i64) -> Option<()> {
    let (found, _) = message_at(&PullTarget::master(queue)?, offset).await.ok()?;
    queue.update(|state| {
        if state.seek_epoch() == epoch && state.last_message.is_none() {
            (state.last_message, state.checked_message) = (found, found);
        }
    })
}

/// Moves the `used` offsets of a group at `peer` back if they are past the ends of their queues.
pub(crate) async fn commit_within_queues(
    store: &OffsetStore,
    peer: &Peer,
    used: Vec<(MessageQueue, i64)>,
) -> Result<(), OffsetError> {
    let ends = store.offsets_for(used.len()).latest(used.iter().map(|(queue, _)| queue.clone())).await;
    for ((queue, offset), (_, end)) in used.into_iter().zip(ends) {
        let end = end?;
        // The broker would skip to the end.
        if offset > end {
            let first = QueuePosition::Earliest.find(&store.offsets, &queue).await?;
            let position = after_loss(&store.client, peer, offset, first..end).await;
            let next_offset = position.find(&store.offsets, &queue).await?.min(end);
            single(store.commit(vec![(queue.clone(), next_offset)]).await)?;
            log_move(&queue, Some(offset), next_offset, "truncated");
        }
    }
    Ok(())
}

/// Where a group continues whose `offset` is past the end of a queue with the offsets `stored`, if it is not known which messages it has had.
///
/// A queue that lacks much is a new one. One that lacks little has lost its end in a crash or an election, and its broker at `peer` was
/// started before any message has taken their place.
pub(crate) async fn after_loss(
    client: &ClientCore,
    peer: &Peer,
    offset: i64,
    stored: Range<i64>,
) -> QueuePosition {
    let first = QueuePosition::Offset(stored.start);
    if offset.abs_diff(stored.end) > stored.end.abs_diff(stored.start) / 5 {
        return first;
    }
    let options = call_options(RequestDeadline::after(TIMEOUT));
    let info = operation::call(&client.transport, peer, &GetRuntimeInfo, Bytes::new(), options).await;
    let boot_ms =
        info.ok().and_then(Result::ok).and_then(|info| info.table.get("bootTimestamp")?.parse().ok());
    boot_ms
        .and_then(|boot_ms| UNIX_EPOCH.checked_add(Duration::from_millis(boot_ms)))
        .map_or(first, QueuePosition::Time)
}

const TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_CHECK: Duration = Duration::from_secs(1);
/// Shorter than the restart of a broker.
const MAX_GAP: Duration = Duration::from_secs(5);
