//! A handle to a submitted request, for callers that hedge or withdraw slow requests.

use std::{
    fmt,
    future::{Future, poll_fn},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::Instant;

use super::channels::Channels;
use crate::{
    channel::{ResponseFuture, Success},
    codec::{Command, command::Opaque},
    core::{generation::PendingRequestOwner, request::Cancellation, stage::StageClock},
    error::{TransportError, late::LateAnswer},
    observe::MeasuredRequest,
};

/// A request that has been queued on a connection, returned by
/// [`Transport::submit`](crate::Transport::submit). Awaiting it yields the same result as
/// [`Transport::call`](crate::Transport::call).
///
/// The request makes progress whether or not this future is polled. Dropping the future withdraws a frame
/// that is still queued. A partly written frame is still written, so the peer may act on it. If that write
/// stalls or holds up other requests for 3 s, the connection is [retired](crate::RetirePolicy), and the frame
/// may remain incomplete.
#[must_use = "a drop cancels the request"]
pub struct PendingResponse<'t> {
    channels: &'t Arc<Channels>,
    measured: MeasuredRequest<'t>,
    response: ResponseFuture,
}

impl<'t> PendingResponse<'t> {
    #[inline]
    pub(super) fn new(
        channels: &'t Arc<Channels>,
        measured: MeasuredRequest<'t>,
        mut response: ResponseFuture,
    ) -> Self {
        response.detach();
        Self { channels, measured, response }
    }

    /// Waits for the result, but only until [`CallOptions::overdue_at`](crate::CallOptions::overdue_at). If
    /// this returns `None`, the request continues and can still be awaited. Unlike `tokio::time::timeout`,
    /// this needs no per-request timer.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    #[inline]
    pub fn until_overdue(
        &mut self,
    ) -> impl Future<Output = Option<Result<Completed, TransportError>>> + Send {
        poll_fn(|cx| match Pin::new(&mut *self).poll(cx) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending if self.response.is_overdue() => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        })
    }

    /// Withdraws the request if none of it has been written. It then fails with
    /// [`NotStarted`](crate::TransportErrorKind::NotStarted). A request that has started continues.
    pub fn withdraw(&self) {
        self.response.cancel(Cancellation::NotStarted);
    }

    /// Fails the request as if its deadline had expired. A result that has already arrived is kept.
    pub fn expire(&self) {
        self.response.cancel(Cancellation::DeadlineExpired);
    }

    /// Cancels the request as dropping it would, and returns a handle to its response, which may still
    /// arrive.
    #[must_use]
    pub fn abandon(self) -> LateAnswer {
        self.response.late_answer()
    }

    /// The request's current stage and the time spent in each stage so far.
    #[must_use]
    pub fn stage_clock(&self) -> StageClock {
        let mut clock = self.response.record().clock();
        clock.stop(Instant::now());
        clock
    }

    /// How long the connection has had data to write without writing a byte or receiving a response. The
    /// value stays small on a saturated but working link, and is zero while the socket accepts all writes.
    #[must_use]
    pub fn write_stall(&self) -> Duration {
        self.response.write_stalled_since().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The connection that carries the request.
    #[must_use]
    pub fn generation(&self) -> PendingRequestOwner {
        self.response.generation()
    }

    /// The request's correlation id on its connection.
    #[must_use]
    pub fn opaque(&self) -> Opaque {
        self.response.record().opaque
    }
}

impl Future for PendingResponse<'_> {
    type Output = Result<Completed, TransportError>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let pending = self.get_mut();
        let result = ready!(Pin::new(&mut pending.response).poll(cx));
        observe_end(pending.channels, &mut pending.measured, result.as_ref());
        Poll::Ready(result.map(Completed::from))
    }
}

impl fmt::Debug for PendingResponse<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingResponse")
            .field("peer", self.response.peer())
            .field("generation", &self.generation())
            .field("opaque", &self.opaque())
            .finish_non_exhaustive()
    }
}

/// A call that received its response.
#[derive(Debug)]
#[non_exhaustive]
pub struct Completed {
    /// The response, which may carry an error status.
    pub response: Command,
    /// The time spent in each stage.
    pub clock: StageClock,
    /// The connection that carried the request.
    pub generation: PendingRequestOwner,
    /// The request's correlation id on its connection.
    pub opaque: Opaque,
}

impl From<Success> for Completed {
    #[inline]
    fn from(Success { response, clock, generation, opaque }: Success) -> Self {
        let response = response.expect("a call ends with a response or an error");
        Self { response, clock, generation, opaque }
    }
}

/// Records a finished request in the metrics, and logs it if it failed.
#[inline]
pub(super) fn observe_end(
    channels: &Arc<Channels>,
    measured: &mut MeasuredRequest<'_>,
    result: Result<&Success, &TransportError>,
) {
    measured.end(result.map(|success| &success.clock));
    if let Err(error) = result {
        channels.request_failed(error.peer(), error);
    }
}
