//! Chooses whether the puller reads from the master or from a replica.
//!
//! Each response suggests a server for the next pull. The master suggests a replica for old messages even if
//! the replica does not have them. After a replica fails, suggestions are therefore ignored for a while.

use std::time::Duration;

use tokio::time::Instant;

use crate::protocol::route::BrokerData;

#[derive(Clone, Copy, Debug)]
pub(super) enum ServerChoice {
    /// The server with this broker id, which may be the master.
    Suggested(i64),
    /// The master. Suggestions are ignored for pulls sent before this time.
    MasterUntil(Instant),
}

impl ServerChoice {
    pub(super) const MASTER: Self = Self::Suggested(BrokerData::MASTER);

    /// The choice after a replica failed or lacked the messages at `now`.
    pub(super) fn avoiding_replicas(now: Instant) -> Self {
        Self::MasterUntil(now + REPLICA_PAUSE)
    }

    /// The broker id of the server to ask.
    pub(super) const fn id(self) -> i64 {
        match self {
            Self::Suggested(id) => id,
            Self::MasterUntil(_) => BrokerData::MASTER,
        }
    }

    /// Applies the suggestion from a server that was selected at the time `chosen`.
    pub(super) fn suggest(&mut self, id: i64, chosen: Instant) {
        match *self {
            Self::MasterUntil(end) if chosen < end => {}
            Self::MasterUntil(_) | Self::Suggested(_) => *self = Self::Suggested(id),
        }
    }
}

/// How long replicas are avoided after a failure. One wasted request per period barely affects throughput.
const REPLICA_PAUSE: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggestion_is_followed_unless_a_replica_has_failed_lately() {
        let now = Instant::now();
        for (mut choice, suggested, seconds, expected) in [
            (ServerChoice::MASTER, 1, 0, 1),
            (ServerChoice::Suggested(1), 0, 0, 0),
            (ServerChoice::avoiding_replicas(now), 2, 29, 0),
            (ServerChoice::avoiding_replicas(now), 2, 30, 2),
        ] {
            choice.suggest(suggested, now + Duration::from_secs(seconds));
            assert_eq!(choice.id(), expected, "{suggested} after {seconds} s");
        }
    }
}
