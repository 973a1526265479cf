//! Per-queue backpressure. The puller calls [`wait`] before each single pull or pipeline.
//!
//! Usually the wait is over as soon as receivers take some messages. But one slow or failing message can
//! stall a queue in two ways, which this module handles while it waits:
//!
//! - [`Stall::Span`]: the queue was read `max_span` offsets past its first unfinished message. This is
//!   logged.
//! - [`Stall::Quota`]: the queue's quota of the buffer is full of messages that cannot be delivered yet. If
//!   they wait for stuck ordering keys, they are *deferred*: dropped now and pulled again later, so that
//!   other keys can make progress.

use std::{pin::pin, time::Duration};

use tokio::time::{sleep, timeout};

use crate::{
    consumer::fetch::{
        buffer::{QueueState, Stall},
        fetcher::Queue,
    },
    runtime::futures::boxed,
};

/// Waits until `queue` has capacity for a pull from `offset`. Returns how many messages may be requested.
/// Cancel safe.
pub(super) async fn wait(queue: &Queue, offset: i64) -> usize {
    let settings = &queue.fetcher.settings;
    let mut room = pin!(until_room(queue, offset));
    if settings.max_span.is_none() && !settings.has_keys() {
        // Without a span limit or key order, there is no stall to handle.
        return room.await;
    }
    // Most waits are short, so stall detection starts only after one interval.
    if let Ok(messages) = timeout(STALL_CHECK_INTERVAL, &mut room).await {
        return messages;
    }
    tokio::select! {
        messages = room => messages,
        never = boxed(handle_stalls(queue)) => match never {},
    }
}

/// Waits for capacity, and rechecks after each wake-up. The capacity can be gone again by then: a failing
/// message leaves the buffer for each attempt, and then returns.
async fn until_room(queue: &Queue, offset: i64) -> usize {
    loop {
        if let Some(messages) = queue.fetcher.update(|buffer| buffer.demand(queue.id, offset)) {
            return messages;
        }
        // `demand` registered this pull, so the buffer update that frees capacity sends the signal. It uses
        // `notify_one`, so a signal sent before this line is not lost.
        queue.signals.demand.notified().await;
    }
}

/// Checks periodically why `queue` cannot be pulled, and logs or resolves the stall. Never returns: [`wait`]
/// drops this future once there is capacity.
async fn handle_stalls(queue: &Queue) -> ! {
    let mut finished_before = queue.read(|state| state.lifecycle.finished());
    let mut stuck_for = Duration::ZERO;
    loop {
        let stall = queue.fetcher.window.read(|buffer| buffer.stall(queue.id));
        let finished = queue.read(|state| state.lifecycle.finished());
        // Only a finished message counts as progress. A failed message that becomes ready for its next
        // attempt interrupts the stall briefly, which must not reset `stuck_for`.
        if finished != finished_before {
            finished_before = finished;
            stuck_for = Duration::ZERO;
        } else if stall.is_some() {
            stuck_for += STALL_CHECK_INTERVAL;
        }
        match stall {
            // The application asked for this limit, so the stall is only logged.
            Some(Stall::Span) => report_span(queue),
            // Messages of stuck keys fill the queue's quota, and keep all other keys out.
            Some(Stall::Quota) if stuck_for >= KEYS_STUCK_AFTER && queue.fetcher.settings.has_keys() => {
                defer_keys(queue)
            }
            // The keys may only be slow. Without key order, there is nothing to defer.
            Some(Stall::Quota) => {}
            // The queue is paused or waits for a receiver, which is ordinary backpressure.
            None => {}
        }
        sleep(STALL_CHECK_INTERVAL).await;
    }
}

/// Logs a rate-limited warning that `max_span` has stalled the queue.
fn report_span(queue: &Queue) {
    let Queue { fetcher, name, .. } = queue;
    let offset = queue.read(QueueState::offset).flatten();
    let group = &fetcher.group;
    let max_span = fetcher.settings.max_span;
    if fetcher.client.log.is_due(&format!("span {group} {name}")) {
        tracing::warn!(
            event = "max_span_reached", %group, queue = %name, offset, max_span,
            "max_span holds a queue until its first message is finished"
        );
    }
}

/// Drops the messages that wait for a key. The freed capacity wakes [`until_room`]. Later, the ack that frees
/// a key rewinds the queue to the dropped messages (`QueueState::finish`).
fn defer_keys(queue: &Queue) {
    let Some((messages, offset)) = queue.update(|state| (state.defer_waiting(), state.offset())) else {
        // The queue was removed.
        return;
    };
    if messages == 0 {
        return;
    }
    let Queue { fetcher, name, .. } = queue;
    let group = &fetcher.group;
    if fetcher.client.log.is_due(&format!("keys {group} {name}")) {
        tracing::warn!(
            event = "keys_stuck", %group, queue = %name, offset, messages,
            "keys are stuck: their later messages were evicted from the buffer, and will be pulled again \
             when the keys are unblocked"
        );
    }
}

/// How often a waiting puller checks for a stall.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Keys count as stuck once their queue has stalled this long without finishing a message. Messages of keys
/// that are merely slow should stay buffered, where a hand-over can still finish them.
const KEYS_STUCK_AFTER: Duration = Duration::from_secs(10);
