//! Commits that were written to a broker, and got no response.
//!
//! The broker has probably applied such a commit, and then never checks its transaction. Repeating it would
//! deliver the message twice. The only evidence is that no check arrives while one could, so a shutdown stops
//! waiting for the commit after [`FIRST_CHECK`] on one working connection.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use rocketmq_transport::{Peer, PendingRequestOwner};
use tokio::time::{Instant, sleep};

use crate::core::inbound::transaction_checks::TransactionChecker;

pub(super) struct UnansweredCommit {
    /// Weak, because dropping a producer does not wait for its commits.
    pub(super) checker: Weak<TransactionChecker>,
    pub(super) message_id: Arc<str>,
    pub(super) topic: Arc<str>,
    pub(super) broker: Arc<str>,
    /// The broker's address, unless the route has another.
    pub(super) peer: Peer,
    /// How much longer the message is immune from checks.
    pub(super) immunity: Duration,
}

impl UnansweredCommit {
    /// Runs until no check is expected for the commit any more.
    pub(super) async fn watch(self) {
        let began = Instant::now();
        let mut connection = None;
        let mut checkable_since = began;
        loop {
            sleep(POLL_INTERVAL).await;
            let Some(checker) = self.checker.upgrade().filter(|it| it.expects_check(&self.message_id)) else {
                return;
            };
            let current = self.working_connection(&checker);
            if current.is_none() || current != connection || began.elapsed() < self.immunity {
                connection = current;
                checkable_since = Instant::now();
            } else if checkable_since.elapsed() >= FIRST_CHECK {
                return checker.expect_no_check(&self.message_id);
            }
        }
    }

    fn working_connection(&self, checker: &TransactionChecker) -> Option<PendingRequestOwner> {
        let TransactionChecker { routes, transport, .. } = checker;
        let peer = routes.master(&self.topic, &self.broker).unwrap_or_else(|| self.peer.clone());
        let is_heard = transport.last_received(&peer).is_some_and(|at| at.elapsed() < MAX_QUIET);
        transport.generation(&peer).filter(|_| is_heard)
    }
}

/// The time within which a broker checks an undecided transaction. By default, the first check comes after at
/// most 66 s in version 4, and 36 s in version 5.
pub(super) const FIRST_CHECK: Duration = Duration::from_secs(90);
/// A working broker responds to a heartbeat every 30 s.
const MAX_QUIET: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
