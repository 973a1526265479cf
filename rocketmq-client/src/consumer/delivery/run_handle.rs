//! A run that lives in a task of its own.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use tokio::task::JoinHandle;

use super::handler::report::ConsumerReport;
use crate::{consumer::error::ReceiveError, runtime::tasks::joined};

/// The task of [`spawn`](crate::MessageConsumer::spawn) or [`spawn_batches`](crate::MessageConsumer::spawn_batches).
///
/// The run goes on whether the handle is awaited, kept or dropped, until its consumer is closed. Awaiting the handle returns what
/// [`run`](crate::MessageConsumer::run) does, or [`ReceiveError::Closed`] if the task was aborted. That is cancel safe.
#[derive(Debug)]
#[must_use = "a permanent error ends the run, and only this handle and the log tell of it"]
pub struct RunHandle(JoinHandle<Result<ConsumerReport, ReceiveError>>);

impl RunHandle {
    pub(crate) fn spawn(
        run: impl Future<Output = Result<ConsumerReport, ReceiveError>> + Send + 'static,
    ) -> Self {
        Self(tokio::spawn(async {
            run.await.inspect_err(
                |error| tracing::error!(%error, "a run has ended, and processes no more messages"),
            )
        }))
    }

    /// Stops the run and its handlers at once. Their messages are delivered again, and the consumer stays open.
    pub fn abort(&self) {
        self.0.abort();
    }

    /// Whether the run has ended.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl Future for RunHandle {
    type Output = Result<ConsumerReport, ReceiveError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|ended| joined(ended).unwrap_or(Err(ReceiveError::Closed)))
    }
}
