//! Waiting until a queue may be pulled, and what is done if one of its messages holds it up.

use std::{convert::Infallible, pin::pin, time::Duration};

use tokio::time::{sleep, timeout};

use crate::{
    consumer::fetch::{
        buffer::{QueueState, Stall},
        fetcher::Queue,
    },
    runtime::futures::boxed,
};

/// Waits until `queue` has room for messages from `offset` on, and returns for how many. Cancel safe.
pub(super) async fn wait(queue: &Queue, offset: i64) -> usize {
    let settings = &queue.fetcher.settings;
    let mut room = pin!(until_room(queue, offset));
    if settings.max_span.is_none() && !settings.has_keys() {
        return room.await;
    }
    // Most waits are short, and end before anything is looked at.
    if let Ok(messages) = timeout(STALL_CHECK_INTERVAL, &mut room).await {
        return messages;
    }
    tokio::select! {
        messages = room => messages,
        never = boxed(watch(queue)) => match never {},
    }
}

/// The room can be gone again when its signal is seen: a failing message leaves the buffer for each attempt,
/// and returns.
async fn until_room(queue: &Queue, offset: i64) -> usize {
    loop {
        if let Some(messages) = queue.fetcher.update(|buffer| buffer.demand(queue.id, offset)) {
            return messages;
        }
        queue.signals.demand.notified().await;
    }
}

/// Reports a span that holds the queue, and makes room if its keys are stuck.
async fn watch(queue: &Queue) -> Infallible {
    let mut finished = queue.read(|state| state.lifecycle.finished());
    let mut stuck_for = Duration::ZERO;
    loop {
        let stall = queue.fetcher.window.read(|buffer| buffer.stall(queue.id));
        let now_finished = queue.read(|state| state.lifecycle.finished());
        // Only a finished message is progress. A failed one that is ready for its next attempt just
        // interrupts the stall.
        if now_finished != finished {
            (finished, stuck_for) = (now_finished, Duration::ZERO);
        } else if stall.is_some() {
            stuck_for += STALL_CHECK_INTERVAL;
        }
        match stall {
            Some(Stall::Span) => report_span(queue),
            Some(Stall::Share) if stuck_for >= KEYS_STUCK_AFTER && queue.fetcher.settings.has_keys() => {
                defer_keys(queue)
            }
            Some(Stall::Share) | None => {}
        }
        sleep(STALL_CHECK_INTERVAL).await;
    }
}

fn report_span(queue: &Queue) {
    let Queue { fetcher, name, .. } = queue;
    let offset = queue.read(QueueState::offset).flatten();
    let group = &fetcher.group;
    let max_span = fetcher.settings.max_span;
    if fetcher.client.log.is_due(&format!("span {group} {name}")) {
        tracing::warn!(%group, queue = %name, offset, max_span, "max_span holds a queue until its first message is finished");
    }
}

fn defer_keys(queue: &Queue) {
    let Some((messages @ 1.., offset)) = queue.update(|state| (state.defer_waiting(), state.offset())) else {
        return;
    };
    let Queue { fetcher, name, .. } = queue;
    let group = &fetcher.group;
    if fetcher.client.log.is_due(&format!("keys {group} {name}")) {
        tracing::warn!(%group, queue = %name, offset, messages, "keys are stuck: their later messages are read again when they are free");
    }
}

const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Keys count as stuck if no message of their queue has finished for this time. Keys that are only slow stay
/// in the buffer, where a hand-over can finish them.
const KEYS_STUCK_AFTER: Duration = Duration::from_secs(10);
