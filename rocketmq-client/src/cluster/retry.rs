//! Repeats an operation at one broker, and decides what the broker may have done.

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_transport::{
    Admission, CallOptions, Certainty, Peer, RequestDeadline, Transport, TransportErrorKind,
};
use tokio::time::{Instant, sleep};

use super::routes::Routes;
use crate::{
    error::operation::{OperationError, PeerFailure},
    protocol::{
        operation::{self, Operation},
        status::StatusClass,
    },
    runtime::time::Backoff,
};

/// The requests of one operation to one broker, with the pauses between them. Follows the broker when it moves.
#[derive(Debug)]
pub(crate) struct BrokerRetry<'a> {
    routes: &'a Routes,
    topic: &'a Arc<str>,
    /// The name of the broker.
    broker: &'a str,
    peer: Peer,
    deadline: RequestDeadline,
    pauses: Backoff,
    /// Whether a request may follow one whose outcome is unknown.
    repeats_unknown: bool,
    /// The certainty over all requests so far. One that is in progress counts as unknown.
    certainty: Certainty,
}

impl<'a> BrokerRetry<'a> {
    /// For requests until `deadline` to `broker`, which is at `peer` and serves `topic`.
    pub(crate) const fn new(
        routes: &'a Routes,
        topic: &'a Arc<str>,
        broker: &'a str,
        peer: Peer,
        deadline: RequestDeadline,
    ) -> Self {
        Self {
            routes,
            topic,
            broker,
            peer,
            deadline,
            pauses: RETRY_PAUSES,
            repeats_unknown: true,
            certainty: Certainty::NotSent,
        }
    }

    /// Sends no request after one that the broker may have carried out.
    pub(crate) const fn at_most_once(mut self) -> Self {
        self.repeats_unknown = false;
        self
    }

    /// The latest address of the broker.
    pub(crate) const fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Whether the broker may have carried out a request so far. Also valid after the future of [`run`](Self::run) was dropped.
    pub(crate) const fn certainty(&self) -> Certainty {
        self.certainty
    }

    /// [Runs](Self::run) an operation that has no body.
    pub(crate) async fn call<O: Operation>(
        &mut self,
        transport: &Transport,
        request: &O,
    ) -> Result<O::Response, PeerFailure> {
        let options = call_options(self.deadline);
        self.run(
            |peer| async move { operation::call(transport, &peer, request, Bytes::new(), options).await },
        )
        .await
    }

    /// Calls `request` with the address of the broker until it succeeds, its failure is final, or no time is left. The failure has the
    /// last error, and the certainty over all requests.
    pub(crate) fn run<T, F>(
        &mut self,
        request: impl FnMut(Peer) -> F,
    ) -> impl Future<Output = Result<T, PeerFailure>>
    where
        F: Future<Output = Result<T, OperationError>>,
    {
        self.run_unless(|_| false, request)
    }

    /// The same, and ends at a failure at which the caller `gives_up`.
    pub(crate) async fn run_unless<T, F>(
        &mut self,
        gives_up: impl Fn(&OperationError) -> bool,
        mut request: impl FnMut(Peer) -> F,
    ) -> Result<T, PeerFailure>
    where
        F: Future<Output = Result<T, OperationError>>,
    {
        loop {
            let earlier = self.certainty;
            self.certainty = Certainty::Unknown;
            let error = match request(self.peer.clone()).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            self.certainty = combined(earlier, certainty(&error));
            let may_repeat = self.repeats_unknown || self.certainty != Certainty::Unknown;
            if !may_repeat || gives_up(&error) || !self.wait(&error).await {
                let mut failure = PeerFailure::broker_named(&self.broker.into(), self.peer.clone(), error);
                failure.earlier = earlier;
                return Err(failure.with_addresses(self.routes.addresses()));
            }
        }
    }

    /// Waits until the next request after a failure, unless the broker has another address now. Returns false if none may follow.
    async fn wait(&mut self, error: &OperationError) -> bool {
        let Some(min_pause) = retry_after(error) else { return false };
        if self.follow() {
            return true;
        }
        let pause = self.pauses.next().max(min_pause);
        if self.deadline.is_expired(Instant::now() + pause) {
            return false;
        }
        self.routes.request_refresh(self.topic);
        sleep(pause).await;
        self.follow();
        true
    }

    /// Takes the address of the broker from the cached route. Returns whether it is another one.
    fn follow(&mut self) -> bool {
        let master = self.routes.master(self.topic, self.broker);
        let Some(moved) = master.filter(|peer| *peer != self.peer) else { return false };
        self.peer = moved;
        true
    }
}

impl OperationError {
    /// Whether the peer may have carried out this request. Earlier requests of the same call are not covered.
    #[must_use]
    pub fn certainty(&self) -> Certainty {
        certainty(self)
    }
}

impl PeerFailure {
    /// Whether the peer may have carried out the operation all the same. This covers every request of the operation, while
    /// [`error`](Self::error) is about the last one.
    #[must_use]
    pub fn certainty(&self) -> Certainty {
        combined(self.earlier, certainty(self.error()))
    }
}

/// The options of a request until `deadline` that may wait for its admission, and for a dial until the route should be checked.
pub(crate) fn call_options(deadline: RequestDeadline) -> CallOptions {
    let mut options = CallOptions::from(deadline);
    options.admission = Admission::Wait;
    options.connect_within = DIAL_WAIT_PER_RETRY;
    options
}

/// The certainty over two failed requests: `Unknown` if one of them is, else `Refused` if one of them is.
pub(crate) const fn combined(one: Certainty, other: Certainty) -> Certainty {
    match (one, other) {
        (Certainty::Unknown, _) | (_, Certainty::Unknown) => Certainty::Unknown,
        (Certainty::Refused, _) | (_, Certainty::Refused) => Certainty::Refused,
        (Certainty::NotSent, Certainty::NotSent) => Certainty::NotSent,
    }
}

/// Whether the broker may have carried out one failed request.
pub(crate) fn certainty(error: &OperationError) -> Certainty {
    match error {
        OperationError::Transport(error) => error.certainty(),
        OperationError::Answer { code, remark } => StatusClass::of(*code, remark).certainty(),
        OperationError::NoRetryQueues { .. } => Certainty::Refused,
        OperationError::Unsupported(_) | OperationError::LocalProxy { .. } => Certainty::NotSent,
        OperationError::Unreadable { .. }
        | OperationError::Silent { .. }
        | OperationError::NoNameServerList { .. } => Certainty::Unknown,
    }
}

/// The minimum pause before an operation that changes nothing is repeated. `None` if a repetition would fail as well.
pub(crate) fn retry_after(error: &OperationError) -> Option<Duration> {
    match error {
        error if error.is_permanent() => None,
        OperationError::Transport(error) => match error.kind() {
            TransportErrorKind::BackingOff { remaining, .. } => Some(*remaining),
            TransportErrorKind::ConnectFailed(_)
            | TransportErrorKind::ConnectionLost(_)
            | TransportErrorKind::NotStarted
            | TransportErrorKind::DeadlineExpired => Some(Duration::ZERO),
            _ => None,
        },
        OperationError::Answer { code, remark } => {
            matches!(StatusClass::of(*code, remark), StatusClass::Unavailable | StatusClass::Misdirected)
                .then_some(Duration::ZERO)
        }
        OperationError::Unreadable { .. }
        | OperationError::Silent { .. }
        | OperationError::NoRetryQueues { .. }
        | OperationError::Unsupported(_)
        | OperationError::LocalProxy { .. }
        | OperationError::NoNameServerList { .. } => None,
    }
}

/// The pauses between the requests of an operation.
pub(crate) const RETRY_PAUSES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(400));
/// How long a request waits for a dial before the route is checked for a new address of the broker.
const DIAL_WAIT_PER_RETRY: Duration = Duration::from_millis(200);
