//! The future for a request that has been queued on a connection.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use tokio::time::Instant;

use super::{
    outbound::{Outbound, Permits},
    report::{Failure, Origin},
};
use crate::{
    codec::{Command, command::Opaque},
    connection::{CallerTimer, Connection},
    core::{
        generation::PendingRequestOwner,
        pending::Refused,
        request::{Cancellation, Frame, Outcome, RequestRecord},
        stage::StageClock,
    },
    error::{TransportError, late::LateAnswer},
    io::peer::Peer,
};

/// Waits until the request gets its response, times out or loses its connection.
///
/// Dropping it cancels the request. A queued frame is withdrawn; a started one is finished and leaves a
/// tombstone.
#[derive(Debug)]
pub(crate) struct ResponseFuture {
    origin: Origin,
    connection: Arc<Connection>,
    record: Arc<RequestRecord>,
    timer: Option<CallerTimer>,
    state: PollState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PollState {
    /// The record already holds the submitting task's waker, and that task performs the first poll.
    Submitted,
    Polled,
    Done,
}

/// A request that has succeeded.
#[derive(Debug)]
pub(crate) struct Success {
    /// `None` for a one-way request.
    pub(crate) response: Option<Command>,
    pub(crate) clock: StageClock,
    pub(crate) generation: PendingRequestOwner,
    pub(crate) opaque: Opaque,
}

impl ResponseFuture {
    /// Registers a request with its connection under `opaque`, and queues its frame. `waker` is woken when
    /// the request finishes.
    ///
    /// On success, the body, permits and connection are moved out of `outbound`. If the connection refuses
    /// the request, `outbound` keeps them.
    #[inline]
    pub(super) fn submit(
        outbound: &mut Outbound<'_>,
        opaque: Opaque,
        head: Vec<u8>,
        waker: &Waker,
    ) -> Result<Self, Refused> {
        let permits = outbound.permits.take().expect("a request is admitted before it is submitted");
        let connection =
            outbound.connection.take().expect("a request has a connection before it is submitted");
        let body = std::mem::take(&mut outbound.request.body);
        let frame = Frame { head, body, permit: permits.frame };
        let record = Arc::new(RequestRecord::new(
            opaque,
            outbound.terms,
            frame,
            permits.request,
            outbound.clock,
            waker,
        ));
        match connection.shared.submit(&record, outbound.now) {
            Ok(timer) => {
                let origin = outbound.origin;
                Ok(Self { origin, connection, record, timer, state: PollState::Submitted })
            }
            Err(refused) => {
                let parts = Arc::into_inner(record).and_then(RequestRecord::into_parts);
                let (frame, request) = parts.expect("a record that was not registered has no other owner");
                outbound.request.body = frame.body;
                outbound.permits = Some(Permits { request, frame: frame.permit });
                outbound.connection = Some(connection);
                Err(refused)
            }
        }
    }

    /// A handle to the response, for a caller that stops waiting.
    pub(crate) fn late_answer(&self) -> LateAnswer {
        self.connection.shared.late_answer(&self.record)
    }

    /// Allows a task other than the submitter to perform the first poll.
    #[inline]
    pub(crate) const fn detach(&mut self) {
        self.state = PollState::Polled;
    }

    /// Whether the request is overdue. After a poll, the task is woken when this changes.
    #[inline]
    pub(crate) fn is_overdue(&self) -> bool {
        match self.timer {
            // The caller has its own timer, so the connection's timer will not mark this request overdue.
            Some(_) => self.record.terms.is_overdue(Instant::now()),
            None => self.record.is_overdue(),
        }
    }

    /// Cancels the request because it timed out or its caller dropped it.
    pub(crate) fn cancel(&self, cancellation: Cancellation) {
        self.connection.shared.cancel(&self.record, cancellation, Instant::now());
    }

    pub(crate) fn write_stalled_since(&self) -> Option<Instant> {
        self.connection.shared.liveness.write_stalled_since()
    }

    pub(crate) fn peer(&self) -> &Peer {
        &self.connection.shared.keeper.peer
    }

    pub(crate) fn generation(&self) -> PendingRequestOwner {
        self.connection.shared.owner()
    }

    pub(crate) fn record(&self) -> &RequestRecord {
        &self.record
    }

    #[inline]
    fn output(&self, outcome: Outcome, clock: StageClock) -> Result<Success, TransportError> {
        let response = match outcome {
            Outcome::Answered(response) => Some(response),
            Outcome::Written => None,
            Outcome::Failed { kind, stage, delivery } => {
                let site = (&*self.connection, Some(&self.record));
                let failure = Failure { kind, stage, delivery, clock };
                return Err(self.origin.report(self.peer(), &self.record.terms, Some(site), failure));
            }
        };
        let generation = self.connection.shared.owner();
        let opaque = self.record.opaque;
        Ok(Success { response, clock, generation, opaque })
    }
}

impl Future for ResponseFuture {
    type Output = Result<Success, TransportError>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let future = self.get_mut();
        loop {
            let is_first = future.state == PollState::Submitted;
            future.state = PollState::Polled;
            if !is_first && let Poll::Ready((outcome, clock)) = future.record.poll_outcome(cx) {
                future.state = PollState::Done;
                return Poll::Ready(future.output(outcome, clock));
            }
            let Some(timer) = &mut future.timer else { return Poll::Pending };
            let (cancellation, now) = ready!(timer.poll_expired(&future.record.terms, cx));
            if let Some(next) = future.connection.shared.overtime(&future.record, cancellation, now) {
                *timer = CallerTimer::at(next);
                continue;
            }
            // If the frame is being offered, the writer ends the request after its poll, and wakes this task.
            future.connection.shared.cancel(&future.record, cancellation, now);
        }
    }
}

impl Drop for ResponseFuture {
    fn drop(&mut self) {
        if self.state != PollState::Done {
            self.cancel(Cancellation::Dropped);
        }
    }
}
