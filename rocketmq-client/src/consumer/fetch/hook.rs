//! An async application callback, such as `choose_start`, that a queue has to wait for.

use std::{fmt, panic::AssertUnwindSafe, pin::pin, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    consumer::{
        delivery::handler::message_log::describe_error, error::ReceiveError, long_poll::POLL_PAUSES,
        status::monitor::SourceMonitor,
    },
    message::queue::MessageQueue,
};

/// A function from `A` to `T`. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Hook<A, T> {
    /// The name of the builder setting, for error messages.
    name: &'static str,
    function: Arc<HookFunction<A, T>>,
}

/// The type-erased callback. The application's error is converted to text.
type HookFunction<A, T> = dyn Fn(A) -> BoxFuture<'static, Result<T, String>> + Send + Sync;

/// The queue for which a hook is called, and where its failures are reported.
pub(crate) struct HookContext<'a> {
    pub(crate) queue: &'a MessageQueue,
    pub(crate) monitor: &'a SourceMonitor,
    /// A call that takes longer than this is cancelled and counts as failed.
    pub(crate) timeout: Duration,
}

impl<A: Clone + Send + Sync, T> Hook<A, T> {
    pub(crate) fn new<F, E>(name: &'static str, function: impl Fn(A) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
        E: fmt::Display + 'static,
    {
        let function = move |argument| {
            let call = function(argument);
            async move { call.await.map_err(|error| describe_error(&error)) }.boxed()
        };
        Self { name, function: Arc::new(function) }
    }

    /// Calls the function until it succeeds, with backoff. Failures and slow calls appear in the consumer's
    /// status and in the log.
    pub(crate) async fn call(&self, argument: A, context: HookContext<'_>) -> T {
        let report = |reason: String| {
            let queue = context.queue.clone();
            context.monitor.failed(ReceiveError::Hook { queue, hook: self.name, reason: reason.into() });
        };
        let mut pauses = POLL_PAUSES;
        loop {
            let began = Instant::now();
            let mut attempt = pin!(self.attempt(argument.clone(), context.timeout));
            let reason = loop {
                match timeout(SLOW_CALL, &mut attempt).await {
                    Ok(Ok(output)) => return output,
                    Ok(Err(reason)) => break reason,
                    // The call is slow, but keeps running.
                    Err(_) => {
                        report(format!("the callback has not returned after {} s", began.elapsed().as_secs()))
                    }
                }
            };
            report(reason);
            sleep(pauses.next()).await;
        }
    }

    async fn attempt(&self, argument: A, limit: Duration) -> Result<T, String> {
        let call = AssertUnwindSafe(async { (self.function)(argument).await });
        match timeout(limit, call.catch_unwind()).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err("the callback panicked".into()),
            Err(_) => Err(format!("the callback exceeded the process_timeout of {limit:?}")),
        }
    }
}

/// The interval at which a call that is still running is reported, so that a stalled queue is explained long
/// before the timeout.
const SLOW_CALL: Duration = Duration::from_secs(3);
