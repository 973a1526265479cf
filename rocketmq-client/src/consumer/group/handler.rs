//! Processing a message with a function of the application.

use std::{fmt, pin::pin, sync::Arc};

use futures_util::future::poll_immediate;
use tokio::time::timeout;

use super::delivery::GroupDelivery;
use crate::consumer::handler::{
    error::FailureAction,
    report::{Handled, InProgress},
    run::{HandlerFailure, PANICKED, catch_panic},
};

/// Processes a delivery with `process`, settles it and counts its outcome. The release of its queue stops all that.
pub(super) async fn handle<E: fmt::Display + 'static>(
    mut delivery: GroupDelivery,
    process: impl Future<Output = Result<(), E>>,
    mut in_progress: InProgress,
) {
    // The process may have been stopped since the message was taken.
    if delivery.is_revoked() {
        return;
    }
    let queue = Arc::clone(&delivery.queue);
    let (topic, limit) = (&queue.topic, queue.topic.settings.process_timeout);
    let processed = catch_panic(async {
        // Pinned here, because the task would otherwise have room for a copy in each wrapper.
        let mut observed = pin!(topic.observer.observe(delivery.message(), process));
        // A handler that does not wait needs no timer.
        if let Some(result) = poll_immediate(&mut observed).await {
            return Some(result.map_err(HandlerFailure::new));
        }
        let limited = pin!(timeout(limit, observed));
        Some(match queue.released.run_until_cancelled(limited).await? {
            Ok(result) => result.map_err(HandlerFailure::new),
            Err(_) => Err(HandlerFailure::Error(
                format!("it was stopped after the process_timeout of {limit:?}"),
                FailureAction::Retry,
            )),
        })
    })
    .await;
    let (reason, action) = match processed {
        None => return,
        Some(Ok(())) => {
            in_progress.outcome =
                Some(if delivery.succeed() { Handled::Acked } else { Handled::Unconfirmed });
            return;
        }
        Some(Err(HandlerFailure::Error(error, action))) => (error, action),
        Some(Err(HandlerFailure::Panic)) => (PANICKED.into(), FailureAction::Retry),
    };
    in_progress.outcome = Some(Handled::Failed);
    topic.log.warn("the handler has failed", Some(&delivery), &reason);
    // Boxed, so that the task of each message is small.
    queue.released.run_until_cancelled(Box::pin(delivery.fail(action, &reason))).await;
}
