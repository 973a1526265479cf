//! The connection of an attempt: when it is checked before, and when it is left after.

use std::{mem, time::Duration};

use rocketmq_transport::{Code, Peer, Stage};
use tokio::time::Instant;

use super::state::SendState;
use crate::{
    cluster::latency::BrokerLatency,
    core::health::{Health, probe},
    producer::{
        outcome::{attempts::Attempt, error_kind::SendErrorKind},
        policy::{retry::Duplicates, select::Pick},
    },
};

impl SendState<'_> {
    /// Whether the connection of `pick` has to be checked first. A load balancer may have forgotten it, or may accept connections while no
    /// server runs. The message would then be lost, or an attempt be used up.
    #[inline]
    pub(super) fn is_connection_doubtful(&self, pick: &Pick<'_>, latency: &BrokerLatency) -> bool {
        let may_have_failed = pick.health != Health::Healthy || self.attempts.last().is_some();
        // A recent answer spares the look at the connection.
        let is_quiet =
            latency.lock().heard_at().is_none_or(|heard_at| self.now > heard_at + probe::MAX_SILENCE);
        (self.duplicates == Duplicates::Forbid || may_have_failed || is_quiet)
            && probe::is_doubtful(&self.producer.client.transport, &pick.broker.master)
    }

    /// Checks the connection to `peer` with a heartbeat. Without a response in time, the next request opens another one.
    #[cold]
    pub(super) async fn check_connection(&mut self, peer: &Peer) {
        self.clock.enter(Stage::Connect, self.now);
        // The message needs time on the next connection.
        let deadline = self.deadline.capped(CHECK_TIMEOUT.min(self.deadline.remaining(self.now) / 2));
        probe::check_connection(&self.producer.client.transport, peer, deadline).await;
        self.now = Instant::now();
    }

    /// Whether the last attempt is repeated at its broker, on a new connection. That is so once in a send, if the broker was going away:
    /// another server may be at its address already. Such an attempt does not count as a request.
    #[cold]
    pub(super) fn resends(&mut self) -> bool {
        let is_going_away = |last: &&Attempt| last.error().is_some_and(is_going_away);
        let Some(last) = self.attempts.last().filter(is_going_away) else { return false };
        if let Some(generation) = last.generation() {
            self.producer.client.transport.leave(last.peer(), generation);
        }
        !mem::replace(&mut self.is_resent, true) && self.may_continue()
    }
}

/// Whether the broker has refused the message because it is going away.
pub(super) fn is_going_away(failure: &SendErrorKind) -> bool {
    matches!(failure, SendErrorKind::Answer { code: Code::GO_AWAY, .. })
}

/// How long a check may take. Probes of unhealthy brokers have the same limit.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
