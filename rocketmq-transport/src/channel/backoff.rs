//! The pause between dials to a peer that cannot be reached or does not respond.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::{
    config::TransportConfig,
    connection::{Closing, Connection},
    core::{
        failure::{CloseCause, RetireReason},
        generation::PendingRequestOwner,
        pending::Phase,
    },
    error::tls::{TlsError, TlsErrorKind},
    runtime::jitter::with_jitter,
};

/// Exponential backoff with jitter. The first valid response resets it.
///
/// Failed dials count as failures, and so do connections that ended without a response.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    failures: u32,
    pause: Option<Pause>,
    unresponsive: Option<Unresponsive>,
    /// Whether the last connection was left because the peer was going away.
    was_going_away: bool,
}

#[derive(Debug)]
struct Pause {
    since: Instant,
    until: Instant,
    cause: Arc<io::Error>,
}

/// Consecutive connections that ended without a response. Those that still drain may yet receive one.
#[derive(Clone, Copy, Debug)]
struct Unresponsive {
    first: PendingRequestOwner,
    /// When the last of them failed.
    failed_at: Instant,
    /// The address of the last of them.
    remote: Option<SocketAddr>,
    /// Whether the peer or the socket ended the last of them.
    was_lost: bool,
}

/// The failure of a connection that received no response.
struct Failure {
    cause: io::Error,
    at: Instant,
    /// True if this side retired the connection, false if the peer or the socket ended it.
    is_retired: bool,
}

/// The cause of a pause after a retired connection.
#[derive(Debug, thiserror::Error)]
#[error("retired: {0}; no response was ever read")]
struct NoResponse(RetireReason);

impl Backoff {
    /// The rest of the pause, and its cause; `None` if a dial may start.
    pub(super) fn pending(&self, now: Instant) -> Option<(Duration, Arc<io::Error>)> {
        let pause = self.pause.as_ref().filter(|pause| now < pause.until)?;
        Some((pause.until - now, Arc::clone(&pause.cause)))
    }

    /// The cause of the last pause. Callers keep it while they replace the pause, so that it is not dropped under the lock.
    pub(super) fn cause(&self) -> Option<Arc<io::Error>> {
        self.pause.as_ref().map(|pause| Arc::clone(&pause.cause))
    }

    /// The address of the last connection that ended without a response or failed in its handshake; the next dial tries the others first.
    pub(super) fn avoid(&self) -> Option<SocketAddr> {
        let failed_handshake = || TlsError::of(&self.pause.as_ref()?.cause)?.remote();
        self.unresponsive.and_then(|unresponsive| unresponsive.remote).or_else(failed_handshake)
    }

    /// Whether the last connection was lost before its first response. `current` may have ended without a call of
    /// [`after_end`](Self::after_end).
    pub(super) fn was_lost(
        &self,
        current: Option<&Connection>,
        config: &TransportConfig,
        now: Instant,
    ) -> bool {
        let is_lost = |current| failure(current, config, now).is_some_and(|failure| !failure.is_retired);
        self.unresponsive.is_some_and(|last| last.was_lost) || current.is_some_and(is_lost)
    }

    /// Ends the pause with this cause, which applies no longer.
    pub(super) fn end_pause(&mut self, cause: &Arc<io::Error>, now: Instant) {
        if let Some(pause) = &mut self.pause
            && Arc::ptr_eq(&pause.cause, cause)
        {
            pause.until = now;
        }
    }

    /// Ends the pause when it has lasted for `min_backoff`, unless its cause is permanent.
    pub(super) fn shorten(&mut self, config: &TransportConfig) {
        if let Some(pause) = &mut self.pause
            && !is_permanent(&pause.cause)
        {
            pause.until = pause.until.min(pause.since + config.min_backoff);
        }
    }

    /// Called when a connection accepts no more requests. Without a response it counts as a failure.
    ///
    /// The first retired connection starts no pause: one slow request must not delay the others of its peer.
    pub(super) fn after_end(&mut self, connection: &Connection, config: &TransportConfig, now: Instant) {
        let shared = &connection.shared;
        if let Some(since) = going_away_since(connection) {
            self.after_go_away(since, since - shared.liveness.opened(), config);
        } else if shared.liveness.last_response().is_some() {
            *self = Self::default();
        } else if let Some(Failure { cause, at, is_retired }) = failure(connection, config, now) {
            let is_first = self.failures == 0 && self.unresponsive.is_none();
            let first = self.unresponsive.map_or(shared.owner(), |unresponsive| unresponsive.first);
            let (remote, was_lost) = (connection.remote, !is_retired);
            self.unresponsive = Some(Unresponsive { first, failed_at: at, remote, was_lost });
            if !(is_first && is_retired) {
                self.fail(Arc::new(cause), at, config);
            }
        }
    }

    /// Called when the peer has responded at `since` that it is going away, on a connection that had `lasted` until then.
    ///
    /// The next server may be ready, so there is no pause. There is one if the next connection has the same end soon.
    fn after_go_away(&mut self, since: Instant, lasted: Duration, config: &TransportConfig) {
        if !self.was_going_away || lasted > config.max_backoff {
            *self = Self { was_going_away: true, ..Self::default() };
        } else {
            let cause = io::Error::new(io::ErrorKind::ConnectionRefused, RetireReason::GoingAway);
            self.fail(Arc::new(cause), since, config);
        }
    }

    /// Ends the pause if `connection` has received a response since it counted as failed.
    pub(super) fn after_late_response(&mut self, connection: &Connection) {
        let shared = &connection.shared;
        if let Some(Unresponsive { first, failed_at, .. }) = self.unresponsive
            && shared.owner() >= first
            && shared.liveness.last_response().is_some_and(|received| received >= failed_at)
        {
            *self = Self::default();
        }
    }

    /// Counts a failure at `at` and starts the next pause. After a permanent failure, that is the longest one.
    pub(super) fn fail(&mut self, cause: Arc<io::Error>, at: Instant, config: &TransportConfig) {
        let doublings = if is_permanent(&cause) { MAX_DOUBLINGS } else { self.failures.min(MAX_DOUBLINGS) };
        let full = config.min_backoff.saturating_mul(1 << doublings).min(config.max_backoff);
        self.failures = self.failures.saturating_add(1);
        self.pause = at.checked_add(with_jitter(full)).map(|until| Pause { since: at, until, cause });
    }
}

/// Whether the next dial fails in the same way, until a certificate or a setting is changed.
fn is_permanent(cause: &io::Error) -> bool {
    TlsError::of(cause).map(TlsError::kind).is_some_and(TlsErrorKind::is_permanent)
}

/// When the peer has responded that it is going away.
fn going_away_since(connection: &Connection) -> Option<Instant> {
    match (connection.shared.table.phase(), connection.closing()) {
        (Phase::Draining(RetireReason::GoingAway, since), _) => Some(since),
        (_, Some(Closing { cause: CloseCause::Retired(RetireReason::GoingAway), at })) => Some(*at),
        _ => None,
    }
}

/// Why and when a connection without a response failed; `None` if the peer is not known at `now` to be the cause.
fn failure(connection: &Connection, config: &TransportConfig, now: Instant) -> Option<Failure> {
    let shared = &connection.shared;
    let (reason, at) = match (shared.table.phase(), connection.closing()) {
        (Phase::Draining(reason, since), _) => (reason, since),
        (_, Some(Closing { cause: CloseCause::Retired(reason), at })) => (*reason, *at),
        (_, Some(Closing { cause: CloseCause::Closed | CloseCause::Aborted, .. }) | None) => return None,
        (_, Some(Closing { cause, at })) => {
            // A connection without failed requests may have carried one-way requests, which have no response. No pause lasts
            // longer than such a connection did.
            let counts = shared.table.counts();
            let was_useful =
                counts.pending + counts.failed == 0 && *at - shared.liveness.opened() > config.max_backoff;
            let cause = io::Error::new(cause.io_kind(), cause.clone());
            return (!was_useful).then_some(Failure { cause, at: *at, is_retired: false });
        }
    };
    let at = match reason {
        RetireReason::Silence => at,
        // Short deadlines of callers prove nothing about the peer. Silence until the next check does.
        RetireReason::Timeout => shared.table.next_silence_check().filter(|check_at| *check_at <= now)?,
        // One-way requests have no response, and a pending request may still receive its own.
        RetireReason::Idle
        | RetireReason::Opaques
        | RetireReason::GoingAway
        | RetireReason::Standstill
        | RetireReason::Closed => return None,
    };
    let cause = io::Error::new(io::ErrorKind::TimedOut, NoResponse(reason));
    Some(Failure { cause, at, is_retired: true })
}

const MAX_DOUBLINGS: u32 = 16;
