//! Why a request has failed.
//!
//! A [`TransportError`] says what happened ([`TransportErrorKind`]), where ([`Stage`]), where the time went ([`StageClock`]), and whether the peer
//! may have acted ([`Certainty`]). If the response can still arrive, a [`LateAnswer`] waits for it.

pub(crate) mod excerpt;
pub(crate) mod late;
pub(crate) mod tls;

use std::{error::Error, fmt, net::SocketAddr, ops::Range, sync::Arc, time::Duration};

use tokio::time::Instant;

pub use self::{
    excerpt::{ErrorChain, Excerpt},
    late::LateAnswer,
    tls::{TlsError, TlsErrorKind},
};
pub use crate::core::{
    failure::{CloseCause, RetireReason, TransportErrorKind},
    stage::{Certainty, Stage, StageClock},
};
use crate::{
    codec::command::{Code, Opaque},
    core::{generation::PendingRequestOwner, stage::FrameDelivery},
    io::peer::Peer,
};

/// The error of a failed request: what happened, in which stage, where the time went, and what may be assumed of the peer.
///
/// One pointer wide and cheap to clone, since one lost connection ends many calls.
#[derive(Clone)]
pub struct TransportError(Arc<Report>);

/// The contents of an error.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) kind: TransportErrorKind,
    pub(crate) certainty: Certainty,
    pub(crate) stage: Stage,
    pub(crate) clock: StageClock,
    pub(crate) peer: Peer,
    pub(crate) remote: Option<SocketAddr>,
    pub(crate) generation: Option<PendingRequestOwner>,
    pub(crate) opaque: Option<Opaque>,
    pub(crate) code: Code,
    pub(crate) budget: Duration,
    pub(crate) bytes: u64,
    pub(crate) last_heard: Option<Duration>,
    /// The time since the last byte of this request had left, without earlier attempts under the same clock.
    pub(crate) waited: Option<Duration>,
    pub(crate) client_stalled: Option<Duration>,
    pub(crate) peer_late: Option<Duration>,
    pub(crate) late: Option<LateAnswer>,
    /// Set if a limit passed before the dial that the request waited for had ended.
    pub(crate) dial: Option<UnfinishedDial>,
}

/// The progress of a dial.
#[derive(Debug, thiserror::Error)]
#[error("the dial has not ended: {0}")]
pub(crate) struct UnfinishedDial(Arc<str>);

impl TransportError {
    pub(crate) fn new(report: Report) -> Self {
        Self(Arc::new(report))
    }

    /// Adds the progress of the dial that the request waited for.
    pub(crate) fn while_dialing(mut self, progress: Option<Arc<str>>) -> Self {
        if let Some(report) = Arc::get_mut(&mut self.0)
            && matches!(report.kind, TransportErrorKind::DeadlineExpired | TransportErrorKind::NotStarted)
        {
            report.dial = progress.map(UnfinishedDial);
        }
        self
    }

    /// Adds how long the client has `stalled` during the life of a request that has run out of time.
    pub(crate) fn with_stall(mut self, stalled: impl FnOnce(&Range<Instant>) -> Option<Duration>) -> Self {
        if let Some(report) = Arc::get_mut(&mut self.0)
            && matches!(report.kind, TransportErrorKind::DeadlineExpired | TransportErrorKind::NotStarted)
            && let Some(began) = report.clock.marked_at().checked_sub(report.clock.elapsed())
        {
            report.client_stalled = stalled(&(began..report.clock.marked_at()));
        }
        self
    }

    /// Adds when anything was last received from the peer, to the error of a request without a connection.
    pub(crate) fn last_received(mut self, at: Option<Instant>) -> Self {
        if let Some(report) = Arc::get_mut(&mut self.0) {
            report.last_heard = at.map(|at| report.clock.marked_at().saturating_duration_since(at));
        }
        self
    }

    /// What happened.
    #[must_use]
    pub fn kind(&self) -> &TransportErrorKind {
        &self.0.kind
    }

    /// The [kind](Self::kind) and the sources of this error, on one line.
    #[must_use]
    pub fn reason(&self) -> ErrorChain<'_> {
        ErrorChain::with_causes(self.kind(), self.source())
    }

    /// How far the request got.
    #[must_use]
    pub fn stage(&self) -> Stage {
        self.0.stage
    }

    /// What may be assumed of the peer.
    #[must_use]
    pub fn certainty(&self) -> Certainty {
        self.0.certainty
    }

    /// The peer, as configured.
    #[must_use]
    pub fn peer(&self) -> &Peer {
        &self.0.peer
    }

    /// The resolved address of the connection.
    #[must_use]
    pub fn remote(&self) -> Option<SocketAddr> {
        self.0.remote
    }

    /// The connection of the request; set from [`Stage::Signing`] on.
    #[must_use]
    pub fn generation(&self) -> Option<PendingRequestOwner> {
        self.0.generation
    }

    /// The correlation number of the request; set from [`Stage::BeforeWrite`] on.
    #[must_use]
    pub fn opaque(&self) -> Option<Opaque> {
        self.0.opaque
    }

    /// The operation.
    #[must_use]
    pub fn code(&self) -> Code {
        self.0.code
    }

    /// The budget that the deadline was created from.
    #[must_use]
    pub fn budget(&self) -> Duration {
        self.0.budget
    }

    /// The time from the start of the request to its end.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.0.clock.elapsed()
    }

    /// Where that time went.
    #[must_use]
    pub fn stage_clock(&self) -> &StageClock {
        &self.0.clock
    }

    /// The bytes charged at admission; 0 if the request did not get that far.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.0.bytes
    }

    /// For a missing response: how long before the end of the request anything was last received on the connection. For a missing
    /// connection: the same for the earlier connections to the peer. `None` if nothing ever was.
    #[must_use]
    pub fn last_heard(&self) -> Option<Duration> {
        self.0.last_heard
    }

    /// For a missing response: whether anything was received after the last byte of the request had left. If so, the peer is alive and slow
    /// with this request; if not, it may be frozen or gone. `None` if the request was not completely written.
    #[must_use]
    pub fn received_since_written(&self) -> Option<bool> {
        if self.stage() != Stage::AwaitingResponse {
            return None;
        }
        let waited = self.0.waited?;
        Some(self.0.last_heard.is_some_and(|heard| heard < waited))
    }

    /// For a missing response: whether the peer has meanwhile answered an earlier request after its end, on any connection, and how long
    /// after. Such a peer is slow and not silent, even if [this connection](Self::received_since_written) is too new to show it.
    #[must_use]
    pub fn peer_late(&self) -> Option<Duration> {
        self.0.peer_late
    }

    /// For a request that has run out of time: how much of that time the runtime of its connection stood still, because code has blocked
    /// it or the process was not scheduled. Each stall counts up to 50 ms too short, and a sum below 50 ms is `None`. A long poll is
    /// watched only for its first 50 ms.
    #[must_use]
    pub fn client_stalled(&self) -> Option<Duration> {
        self.0.client_stalled
    }

    /// A handle to the response if it may still arrive.
    #[must_use]
    pub fn late_answer(&self) -> Option<&LateAnswer> {
        self.0.late.as_ref()
    }

    /// The stable identifier of the kind, explained in `docs/errors.md`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        self.0.kind.code_id()
    }
}

impl TransportError {
    /// The error of a request that has waited in vain for the probe that failed with `self`. `clock` is that of the request.
    pub(crate) fn of_request_after_probe(self, clock: StageClock) -> Self {
        let probe = &*self.0;
        if matches!(probe.stage, Stage::Route | Stage::Admission | Stage::Connect | Stage::Signing) {
            return self;
        }
        let is_silent =
            matches!(probe.kind, TransportErrorKind::DeadlineExpired | TransportErrorKind::NotStarted);
        Self::new(Report {
            kind: probe.kind.clone(),
            certainty: probe.kind.certainty(Stage::Connect, FrameDelivery::Possible),
            stage: Stage::Connect,
            clock,
            peer: probe.peer.clone(),
            opaque: None,
            waited: None,
            peer_late: None,
            late: None,
            dial: is_silent
                .then(|| UnfinishedDial("connected, and waiting for the version of the peer".into())),
            ..*probe
        })
    }
}

impl fmt::Display for TransportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let report = &*self.0;
        write!(
            f,
            "{} {}: request {} to {} ended in {} ({}) after {} ms of {}{}",
            self.code_id(),
            report.kind,
            report.code,
            report.peer,
            report.stage,
            report.certainty,
            self.elapsed().as_millis(),
            Budget(report.budget),
            self.stage_clock().in_brackets(),
        )
    }
}

/// One line, as `unwrap` prints it. `{:#?}` shows every field.
impl fmt::Debug for TransportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            fmt::Debug::fmt(&self.0, f)
        } else {
            write!(f, "TransportError({})", ErrorChain::new(self))
        }
    }
}

impl Error for TransportError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let dial = self.0.dial.as_ref().map(|dial| dial as &(dyn Error + 'static));
        self.0.kind.cause().or(dial)
    }
}

/// A budget in milliseconds, or no limit.
struct Budget(Duration);

impl fmt::Display for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == Duration::MAX { f.write_str("no limit") } else { write!(f, "{} ms", self.0.as_millis()) }
    }
}
