//! The retry policy: classifies a failed attempt and calculates backoffs. `send/retries.rs` holds the state
//! and does the waiting.

use std::time::Duration;

use rocketmq_transport::{
    Certainty, Code, Level, Refusal, Stage, TlsErrorKind, TransportError, TransportErrorKind, with_jitter,
};

use crate::{
    producer::outcome::error_kind::{AttemptFailure, SendErrorKind},
    protocol::{
        code,
        status::{NO_REQUESTER, StatusClass},
    },
    runtime::time::exponential,
};

/// Whether a send may be retried or hedged while the outcome of an attempt is unknown. If both attempts
/// succeed, the message is stored twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Duplicates {
    /// The send may be retried or hedged, so the message is stored at least once. This is RocketMQ's usual
    /// behaviour.
    #[default]
    Allow,
    /// The message is stored at most once. Once a request's first byte has been written, the send is retried
    /// only if the broker has certainly not stored the message.
    Forbid,
}

/// What a send does when every eligible broker refuses connections, or is still in backoff after a failed
/// dial. The setting also applies to name servers while the send has no route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum WhenUnreachable {
    /// Redial with backoff until the deadline, so that the send survives a restart of the only broker.
    #[default]
    Wait,
    /// Fail fast, so that a service can refuse work that it could not finish. The send still waits up to
    /// 400 ms for a route lookup in progress, because the brokers may have moved. Later sends redial after a
    /// backoff of at most the transport's [`max_backoff`](rocketmq_transport::TransportConfig::max_backoff).
    Fail,
}

/// The decision after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Retry at another broker. If there is none, retry at the same broker when [`RetryAfter`] allows it.
    Next(RetryAfter),
    /// Resend without counting a failure, on a new connection or with a corrected request.
    Resend,
    /// Load shedding withdrew the attempt in favour of newer sends. Rejoin the write queue at its back.
    GiveWay,
    /// No further attempt.
    Stop,
}

/// When the broker of a failed attempt may be used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryAfter {
    /// Immediately.
    Now,
    /// Immediately. The attempt was withdrawn before its first byte, so the broker received no request.
    Withdrawn,
    /// When the transport's backoff expires, after this duration. The attempt did not dial.
    Backoff(Duration),
    /// After a backoff that grows with each failed dial.
    FailedDial,
    /// After the send's backoff. The broker is not responsible for the message, or a client-side limit was
    /// reached.
    Overload,
    /// After the send's backoff. The broker is currently not accepting messages.
    Busy,
    /// After the send's backoff, which also delays untried brokers: a hosted service has one quota for all of
    /// them.
    Throttled,
    /// Not within this send: the broker may have the message, and its connection is alive.
    Never,
    /// Not within this send: the request cannot succeed until a certificate, a permission, a setting or the
    /// broker's version changes.
    PermanentFailure,
}

/// Decides whether and when another attempt follows `failure`.
pub(crate) fn decide(failure: &AttemptFailure, duplicates: Duplicates) -> Decision {
    match &failure.kind {
        SendErrorKind::Transport(error) if is_restarting(error) => Decision::Next(RetryAfter::FailedDial),
        SendErrorKind::Transport(error) if is_withdrawn(error) => Decision::Next(RetryAfter::Withdrawn),
        SendErrorKind::Transport(error) => after_transport_error(error.kind(), failure.certainty, duplicates),
        SendErrorKind::Answer { code: code::FLOW_CONTROL, .. } => Decision::Next(RetryAfter::Throttled),
        SendErrorKind::Answer { code, remark } if is_busy(*code, remark) => Decision::Next(RetryAfter::Busy),
        // Another broker may know the user.
        kind if kind.is_denied() => Decision::Next(RetryAfter::PermanentFailure),
        SendErrorKind::NotDurable { .. } => after_status(StatusClass::Unknown, duplicates),
        SendErrorKind::Answer { code, remark } => after_status(StatusClass::of(*code, remark), duplicates),
        // A send continues after a superseded attempt only if that attempt had not reached a connection.
        SendErrorKind::Superseded => Decision::Next(RetryAfter::Withdrawn),
        // Another broker may be newer.
        SendErrorKind::Unsupported(_) => Decision::Next(RetryAfter::PermanentFailure),
        // After an unreadable response, the broker has the message, so a retry would store it twice. No
        // attempt fails with the other kinds.
        SendErrorKind::UnreadableAnswer(_)
        | SendErrorKind::InvalidMessage(_)
        | SendErrorKind::DeadlineExpired
        | SendErrorKind::Route(_)
        | SendErrorKind::NoSuchQueue(_)
        | SendErrorKind::QueueSaturated(_)
        | SendErrorKind::KeyPaused { .. }
        | SendErrorKind::BrokerAbsent { .. }
        | SendErrorKind::BrokerUnresponsive { .. }
        | SendErrorKind::AwaitingDurability { .. }
        | SendErrorKind::Interrupted
        | SendErrorKind::Closed => Decision::Stop,
    }
}

const fn after_status(class: StatusClass, duplicates: Duplicates) -> Decision {
    match (class, duplicates) {
        (StatusClass::Unavailable | StatusClass::Misdirected, _) => Decision::Next(RetryAfter::Overload),
        (StatusClass::Disabled, _) => Decision::Next(RetryAfter::PermanentFailure),
        (StatusClass::Unknown, Duplicates::Allow) => Decision::Next(RetryAfter::Never),
        (StatusClass::Unknown, Duplicates::Forbid) | (StatusClass::Rejected, _) => Decision::Stop,
    }
}

fn after_transport_error(
    kind: &TransportErrorKind,
    certainty: Certainty,
    duplicates: Duplicates,
) -> Decision {
    match (certainty, duplicates) {
        (Certainty::Unknown, Duplicates::Forbid) => return Decision::Stop,
        (Certainty::NotSent | Certainty::Refused | Certainty::Unknown, _) => {}
    }
    if kind.is_permanent() {
        return Decision::Next(RetryAfter::PermanentFailure);
    }
    match kind {
        // Other brokers would fail in the same way: the transport is closed, or the request is over a limit.
        TransportErrorKind::Closed
        | TransportErrorKind::TooLarge(_)
        | TransportErrorKind::InvalidRequest(_)
        | TransportErrorKind::QueueSaturated(Refusal { level: Level::Client, .. }) => Decision::Stop,
        TransportErrorKind::QueueSaturated(_) => Decision::Next(RetryAfter::Overload),
        TransportErrorKind::BackingOff { remaining, .. } => Decision::Next(RetryAfter::Backoff(*remaining)),
        // A server without TLS closes each connection.
        TransportErrorKind::ConnectFailed(_) if is_closed_handshake(kind) => Decision::Next(RetryAfter::Now),
        TransportErrorKind::ConnectFailed(_) => Decision::Next(RetryAfter::FailedDial),
        TransportErrorKind::ConnectionLost(_) => Decision::Next(RetryAfter::Now),
        _ if certainty == Certainty::Unknown => Decision::Next(RetryAfter::Never),
        _ => Decision::Next(RetryAfter::Now),
    }
}

/// Whether a status means that the broker is temporarily not accepting messages.
pub(crate) fn is_busy(code: Code, remark: &str) -> bool {
    matches!(code, Code::GO_AWAY | code::SERVICE_NOT_AVAILABLE)
        || StatusClass::of(code, remark) == StatusClass::Unavailable
}

pub(crate) fn is_withdrawn(error: &TransportError) -> bool {
    match error.kind() {
        TransportErrorKind::NotStarted => error.stage() == Stage::BeforeWrite,
        // Nothing was sent, so a batch's messages with later deadlines can still be retried.
        TransportErrorKind::DeadlineExpired => error.certainty() == Certainty::NotSent,
        _ => false,
    }
}

/// Whether a handshake was closed by a peer that had accepted one before, as a load balancer does while its
/// server restarts.
fn is_restarting(error: &TransportError) -> bool {
    is_closed_handshake(error.kind()) && error.last_heard().is_some()
}

fn is_closed_handshake(kind: &TransportErrorKind) -> bool {
    matches!(kind, TransportErrorKind::ConnectFailed(_))
        && kind.tls_error().is_some_and(|tls| tls.kind() == TlsErrorKind::Closed)
}

/// Whether `failure` suggests that the route is outdated: the broker was not reached, or it is not
/// responsible.
pub(crate) fn suggests_outdated_route(failure: &SendErrorKind) -> bool {
    match failure {
        SendErrorKind::Transport(error) => matches!(
            error.kind(),
            TransportErrorKind::DeadlineExpired
                | TransportErrorKind::NotStarted
                | TransportErrorKind::ConnectFailed(_)
                | TransportErrorKind::BackingOff { .. }
                | TransportErrorKind::ConnectionLost(_)
        ),
        kind => is_misdirected(kind),
    }
}

/// Whether a broker has responded that it is not, or no longer, responsible for the message. No route brings
/// back the requester of a reply.
pub(crate) fn is_misdirected(failure: &SendErrorKind) -> bool {
    matches!(failure, SendErrorKind::Answer { code, remark }
        if StatusClass::of(*code, remark) == StatusClass::Misdirected)
        && !lacks_requester(failure)
}

/// Whether a broker has responded to a reply that its requester is not connected.
pub(crate) fn lacks_requester(failure: &SendErrorKind) -> bool {
    matches!(failure, SendErrorKind::Answer { remark, .. } if remark.contains(NO_REQUESTER))
}

/// The backoff before a broker is retried.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryPauses {
    /// The transport's backoff after the first failed dial.
    pub(crate) min_dial: Duration,
    /// The transport's maximum backoff.
    pub(crate) max_dial: Duration,
}

impl RetryPauses {
    /// The backoff after the `nth` failed dial (from 1). The transport's own backoff is never longer.
    pub(crate) fn after_dial(&self, nth: u32) -> Duration {
        exponential(self.min_dial, nth).min(self.max_dial)
    }

    /// The backoff after the `nth` refusal by an overloaded broker (from 1). It doubles each time, and jitter
    /// shortens it by up to half.
    pub(crate) fn after_overload(&self, nth: u32) -> Duration {
        let longest = exponential(MIN_OVERLOAD_PAUSE, nth).min(MAX_OVERLOAD_PAUSE);
        with_jitter(longest)
    }
}

/// The maximum backoff after a refusal for a send with this `budget`, with jitter. Later messages with the
/// same key wait behind the send, so it must not sleep through most of their time.
pub(crate) fn max_pause(budget: Duration) -> Duration {
    with_jitter((budget / 5).max(Duration::from_secs(1)))
}

const MIN_OVERLOAD_PAUSE: Duration = Duration::from_millis(100);
const MAX_OVERLOAD_PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
