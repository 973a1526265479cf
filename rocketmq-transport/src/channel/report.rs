//! The error of a failed request, with all that is known of it.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::{
    connection::Connection,
    core::{
        deadline::ExpiryPolicy,
        failure::TransportErrorKind,
        request::{LateResponse, RequestRecord, Terms},
        stage::{Certainty, FrameDelivery, Stage, StageClock},
    },
    error::{Report, TransportError},
    io::peer::Peer,
};

/// What an error needs to know from the start of the request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    /// How long earlier attempts under the same clock have waited for their responses.
    waited_before: Duration,
}

/// How a request failed. Its clock is stopped.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) kind: TransportErrorKind,
    pub(super) stage: Stage,
    pub(super) delivery: FrameDelivery,
    pub(super) clock: StageClock,
}

/// The connection of a failed request, and its record if it was registered.
pub(super) type Site<'a> = (&'a Connection, Option<&'a Arc<RequestRecord>>);

impl Origin {
    /// For a request that enters the transport with `clock`.
    #[inline]
    pub(super) fn new(clock: &StageClock) -> Self {
        Self { waited_before: clock.spent(Stage::AwaitingResponse).unwrap_or_default() }
    }

    #[cold]
    pub(super) fn report(
        &self,
        peer: &Peer,
        terms: &Terms,
        site: Option<Site<'_>>,
        failure: Failure,
    ) -> TransportError {
        let Failure { kind, stage, delivery, clock } = failure;
        let now = Instant::now();
        let connection = site.map(|(connection, _)| connection);
        let record = site.and_then(|(_, record)| record);
        let awaiting = connection.filter(|_| stage == Stage::AwaitingResponse);
        let last_received = awaiting.and_then(|on| on.shared.liveness.last_received());
        let certainty = kind.certainty(stage, delivery);
        let unknown = record.filter(|_| certainty == Certainty::Unknown);
        let awaited = unknown.filter(|record| !matches!(record.late_response(), LateResponse::Expired));
        TransportError::new(Report {
            certainty,
            client_stalled: client_stalled(&kind, terms, awaiting, now),
            kind,
            stage,
            clock,
            peer: peer.clone(),
            remote: connection.and_then(|on| on.remote),
            generation: connection.map(|on| on.shared.owner()),
            opaque: record.map(|record| record.opaque),
            code: terms.code,
            budget: terms.deadline.budget(),
            bytes: terms.bytes,
            // Up to the end of the request: the caller may collect its outcome long after.
            last_heard: last_received.map(|at| clock.marked_at().saturating_duration_since(at)),
            waited: clock.spent(Stage::AwaitingResponse).and_then(|all| all.checked_sub(self.waited_before)),
            dial: None,
            late: awaited.zip(connection).map(|(record, on)| on.shared.late_answer(record)),
        })
    }
}

/// How long this process stood still: by how much a deadline was noticed too late, or for how long the reader was not polled.
fn client_stalled(
    kind: &TransportErrorKind,
    terms: &Terms,
    awaiting: Option<&Connection>,
    now: Instant,
) -> Option<Duration> {
    let deadline = terms.deadline.at().filter(|_| matches!(kind, TransportErrorKind::DeadlineExpired))?;
    let reader_stalled = awaiting.map_or(Duration::ZERO, |on| on.shared.liveness.reader_stalled(now));
    let stalled = if terms.expiry == ExpiryPolicy::OnSilence && awaiting.is_some() {
        // Such a request may outlast its deadline on purpose.
        reader_stalled
    } else {
        now.saturating_duration_since(deadline).max(reader_stalled)
    };
    (stalled >= MIN_STALL).then_some(stalled)
}

/// A delay from which on this process, and not the peer, is to blame.
const MIN_STALL: Duration = Duration::from_millis(50);
