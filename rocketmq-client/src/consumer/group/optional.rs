//! Backoff for the [optional requests](crate::cluster::requests::optional) that a member sends periodically.
//!
//! If a server refuses or ignores such a request, the member continues without the response, warns once, and
//! backs off from that server.

use std::{collections::HashMap, time::Duration};

use rocketmq_transport::Peer;
use tokio::time::Instant;

use crate::{
    cluster::requests::optional::is_unserved,
    error::operation::OperationError,
    runtime::{sync::Mutex, time::Backoff},
};

/// A request that a member can do without.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum OptionalRequest {
    /// Locks and unlocks for `<group>%handover` (41, 42). Without them, a hand-over takes longer or repeats
    /// messages.
    HandoverLock,
    /// The connections of the group (203). Without them, the member does not warn of other members that
    /// differ, and learns their filters only by asking them.
    Comparison,
    /// The assignment of a topic (400). Without it, the member does not warn of a group that is set to POP.
    RequestMode,
}

/// Remembers which servers do not serve which requests of one member.
#[derive(Default)]
pub(super) struct OptionalRequests(Mutex<HashMap<OptionalRequest, RequestHistory>>);

#[derive(Default)]
struct RequestHistory {
    has_warned: bool,
    /// The servers that have not served the last request.
    paused: HashMap<Peer, ServerPause>,
}

/// A backoff period, during which the request is not sent to a server.
struct ServerPause {
    until: Instant,
    /// Why the last request has failed.
    error: OperationError,
    lengths: Backoff,
}

impl OptionalRequests {
    /// Awaits `call`, which sends `request` to `peer`. During a pause it sends nothing, and returns the last
    /// error of that server.
    ///
    /// `warn` is called only for the first [unserved](is_unserved) error of each kind of request.
    pub(super) async fn call<T>(
        &self,
        request: OptionalRequest,
        peer: &Peer,
        call: impl Future<Output = Result<T, OperationError>>,
        warn: impl FnOnce(&OperationError),
    ) -> Result<T, OperationError> {
        if let Some(error) = self.with(request, |history| history.error_during_pause(peer)) {
            return Err(error);
        }
        let result = call.await;
        match &result {
            Ok(_) => drop(self.with(request, |history| history.paused.remove(peer))),
            Err(error) if is_unserved(error) => {
                if self.with(request, |history| history.pause(peer, error)) {
                    warn(error);
                }
            }
            Err(_) => {}
        }
        result
    }

    fn with<T>(&self, request: OptionalRequest, access: impl FnOnce(&mut RequestHistory) -> T) -> T {
        access(self.0.lock().entry(request).or_default())
    }
}

impl RequestHistory {
    fn error_during_pause(&self, peer: &Peer) -> Option<OperationError> {
        let pause = self.paused.get(peer)?;
        if Instant::now() < pause.until { Some(pause.error.clone()) } else { None }
    }

    /// Begins the next pause of `peer`. Returns whether the warning is due.
    fn pause(&mut self, peer: &Peer, error: &OperationError) -> bool {
        let now = Instant::now();
        // A server that was not asked again for so long has left the routes.
        self.paused.retain(|_, pause| now < pause.until + MAX_UNSERVED_PAUSE);
        let mut lengths = self.paused.remove(peer).map_or(PAUSES, |pause| pause.lengths);
        self.paused
            .insert(peer.clone(), ServerPause { until: now + lengths.next(), error: error.clone(), lengths });
        !std::mem::replace(&mut self.has_warned, true)
    }
}

/// The first pause is short, because the server may only have been slow.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(2), MAX_UNSERVED_PAUSE);
/// The longest backoff, and so the longest time until a member uses a newly granted permission.
const MAX_UNSERVED_PAUSE: Duration = Duration::from_mins(10);
