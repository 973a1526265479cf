//! Processing a message with a function of the application.

use std::{fmt, future::Future, pin::pin, sync::Arc, time::Duration};

use futures_util::TryFutureExt;
use tokio::time::{sleep, timeout};
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use super::{builder::OnExpired, delivery::Delivery, lease::Outcome, poll::Poller};
use crate::{
    consumer::handler::{
        observed_process::ProcessObserver,
        report::{Handled, InProgress},
        run::{HandlerFailure, PANICKED, catch_panic},
    },
    message::received::ReceivedMessage,
};

/// Processes messages, over all calls of [`Consumer::run`](crate::Consumer::run).
pub(super) struct Handlers {
    poller: Arc<Poller>,
    observer: ProcessObserver,
    on_expired: Option<OnExpired>,
    retry_delays: Arc<[Duration]>,
    pub(super) running: TaskTracker,
    /// Cancelled when no more time is left.
    stop: CancellationToken,
}

impl Handlers {
    pub(super) fn new(
        poller: Poller,
        observer: ProcessObserver,
        on_expired: Option<OnExpired>,
        retry_delays: Arc<[Duration]>,
    ) -> Self {
        let (running, stop) = (TaskTracker::new(), CancellationToken::new());
        Self { poller: Arc::new(poller), observer, on_expired, retry_delays, running, stop }
    }

    /// Returns a token that a shutdown waits for. Releases the message instead if the shutdown has begun, and may not see the token.
    pub(super) fn admit(&self, delivery: &Delivery) -> Option<TaskTrackerToken> {
        // A handler that is stopped has not failed.
        delivery.disarm();
        let token = self.running.token();
        if self.poller.closing.is_cancelled() {
            self.poller.release_buffered(delivery.lease());
            return None;
        }
        Some(token)
    }

    /// Processes a delivery with `process`, settles it and counts its outcome. If no more time is left, the message is returned to its broker.
    pub(super) fn handle<E: fmt::Display + 'static, F: Future<Output = Result<(), E>>>(
        &self,
        mut delivery: Delivery,
        process: F,
        in_progress: InProgress,
    ) -> impl Future<Output = ()> + use<E, F> {
        let (poller, stop) = (Arc::clone(&self.poller), self.stop.clone());
        let on_expired = self.on_expired.clone();
        let delay = self.retry_delay(&delivery);
        let (observer, message) = (self.observer.clone(), delivery.message().clone());
        self.running.track_future(async move {
            let mut in_progress = in_progress;
            let process =
                stop.run_until_cancelled(observer.observe(&message, process).map_err(HandlerFailure::new));
            let processed =
                catch_panic(keep_invisible(&mut delivery, &poller, on_expired, &stop, process)).await;
            let Some(result) = processed else { return poller.settle(delivery.lease(), Outcome::Release) };
            in_progress.outcome = Some(if result.is_ok() { Handled::Unconfirmed } else { Handled::Failed });
            tokio::select! {
                biased;
                () = settle(&delivery, &poller, result, delay, in_progress) => {}
                () = stop.cancelled() => {}
            }
        })
    }

    /// The delay after a failure in this attempt. The last one repeats.
    fn retry_delay(&self, message: &ReceivedMessage) -> Duration {
        let index = usize::try_from(message.attempt().saturating_sub(1)).unwrap_or(usize::MAX);
        self.retry_delays[index.min(self.retry_delays.len() - 1)]
    }

    /// Waits until no message is processed.
    pub(super) async fn finished(&self) {
        self.running.close();
        self.running.wait().await;
    }

    /// Stops all processing, and waits up to [`STOP_LIMIT`] for its end.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        let _ = timeout(STOP_LIMIT, self.finished()).await;
    }
}

/// Runs `process`, which returns `None` if it was stopped.
///
/// While `process` runs, the invisible time is extended each time that half of what is left has passed. So a message that has waited in the
/// buffer is extended in time, and an extension that fails is repeated. It is completed before the ack, because it replaces the handle. If the
/// invisible time ends all the same, `on_expired` is called.
async fn keep_invisible<T>(
    delivery: &mut Delivery,
    poller: &Poller,
    mut on_expired: Option<OnExpired>,
    stop: &CancellationToken,
    process: impl Future<Output = Option<T>>,
) -> Option<T> {
    let (invisible_time, mut process) = (poller.settings.invisible_time, pin!(process));
    loop {
        tokio::select! {
            biased;
            result = &mut process => break result,
            () = sleep(time_left(delivery).unwrap_or(invisible_time) / 2) => {}
        }
        let mut extension = pin!(extend(delivery, invisible_time, &mut on_expired));
        tokio::select! {
            biased;
            result = &mut process => {
                stop.run_until_cancelled(extension).await;
                break result;
            }
            () = &mut extension => {}
        }
    }
}

/// Acks a message after a success, and logs and returns it after a failure.
async fn settle(
    delivery: &Delivery,
    poller: &Poller,
    result: Result<(), HandlerFailure>,
    retry_delay: Duration,
    mut in_progress: InProgress,
) {
    let (log, record) = (&poller.log, &delivery.lease().record);
    let settled = match &result {
        Ok(()) => delivery.ack().await,
        Err(HandlerFailure::Error(error, action)) => {
            log.warn("the handler has failed", Some(delivery), error);
            delivery.fail(action.delay(retry_delay), error).await
        }
        Err(HandlerFailure::Panic) => {
            log.warn("the handler has failed", Some(delivery), PANICKED);
            if !poller.settler.state.attempts.is_last(delivery) {
                // It is delivered again when its invisible time ends.
                return;
            }
            delivery.fail(None, PANICKED).await
        }
    };
    match settled {
        Err(error) => {
            log.warn("the outcome of a message was not confirmed", Some(delivery), &error.to_string())
        }
        Ok(()) if result.is_err() => {}
        Ok(()) if record.is_acked() => in_progress.outcome = Some(Handled::Acked),
        // Other messages of its batch are not settled yet.
        Ok(()) => record.count_when_acked(in_progress.end()),
    }
}

/// The rest of the invisible time. `None` if it has ended, or does not end.
fn time_left(delivery: &Delivery) -> Option<Duration> {
    delivery.invisible_for().filter(|left| !left.is_zero())
}

/// Extends the invisible time. Calls `on_expired` once if it has ended by then.
async fn extend(delivery: &mut Delivery, duration: Duration, on_expired: &mut Option<OnExpired>) {
    if let Err(error) = delivery.extend(duration).await {
        let message_id = delivery.message_id();
        tracing::warn!(message_id, %error, "the invisible time of a message was not extended");
    }
    if delivery.invisible_for().is_some_and(|left| left.is_zero())
        && let Some(stop) = on_expired.take()
    {
        stop(delivery.message());
    }
}

/// A task needs one poll to end. One that blocks its thread cannot be stopped.
const STOP_LIMIT: Duration = Duration::from_millis(100);
