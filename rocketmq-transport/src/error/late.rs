//! The response that arrives after its request has ended.

use std::{fmt, pin::pin, sync::Arc};

use tokio::sync::Notify;

use crate::{
    codec::Command,
    core::request::{LateResponse, RequestRecord},
};

/// A handle to the response of a request that ended without it, from
/// [`TransportError::late_answer`](crate::TransportError::late_answer).
///
/// The response can arrive while the connection is open and remembers the request: for `late_window`, or for `max_drain` after the
/// connection was retired, and until `max_tombstones` later requests were abandoned. The handle keeps the response alive, but not the
/// connection.
#[derive(Clone)]
pub struct LateAnswer {
    record: Arc<RequestRecord>,
    /// Notified of every late response of the connection, and of its end.
    changed: Arc<Notify>,
}

impl LateAnswer {
    pub(crate) const fn new(record: Arc<RequestRecord>, changed: Arc<Notify>) -> Self {
        Self { record, changed }
    }

    /// Waits for the response; `None` once it can no longer arrive. There is no limit besides those above.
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
