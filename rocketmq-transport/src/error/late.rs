//! Responses that arrive after their request has timed out or been cancelled.

use std::{fmt, pin::pin, sync::Arc};

use tokio::sync::Notify;

use crate::{
    codec::Command,
    core::request::{LateResponse, RequestRecord},
};

/// A handle for receiving a response after its request has timed out or been abandoned. Returned by
/// [`TransportError::late_answer`](crate::TransportError::late_answer).
///
/// The response can arrive as long as the connection is open and remembers the request. That lasts until
/// `late_window` has passed, the connection has been retired for `max_drain`, or `max_tombstones` later
/// requests have been abandoned, whichever comes first. The handle keeps the response alive, but not the
/// connection.
#[derive(Clone)]
pub struct LateAnswer {
    record: Arc<RequestRecord>,
    /// Notified of every late response on the connection, and when the connection closes.
    changed: Arc<Notify>,
}

impl LateAnswer {
    pub(crate) const fn new(record: Arc<RequestRecord>, changed: Arc<Notify>) -> Self {
        Self { record, changed }
    }

    /// Waits for the response, or returns `None` once it can no longer arrive. The wait is bounded only by
    /// the limits described for [`LateAnswer`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. It can be called repeatedly and concurrently: every call returns the response.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn doc(error: rocketmq_transport::TransportError) {
    /// use std::time::Duration;
    /// use tokio::time::timeout;
    ///
    /// if let Some(late) = error.late_answer()
    ///     && let Ok(Some(response)) = timeout(Duration::from_secs(10), late.wait()).await
    /// {
    ///     println!("it was answered after all: {}", response.code());
    /// }
    /// # }
    /// ```
    pub async fn wait(&self) -> Option<Command> {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            match self.record.late_response() {
                LateResponse::Received(response) => return Some(response),
                LateResponse::Expired => return None,
                LateResponse::Pending => changed.await,
            }
        }
    }
}

impl fmt::Debug for LateAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.record.late_response() {
            LateResponse::Pending => "may come",
            LateResponse::Received(_) => "came",
            LateResponse::Expired => "gone",
        };
        write!(f, "LateAnswer({state})")
    }
}
