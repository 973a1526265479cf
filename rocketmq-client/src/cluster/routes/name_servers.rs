//! Queries the name servers for a route, with hedged requests and retries.

use std::{
    borrow::Cow,
    collections::VecDeque,
    iter,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use rocketmq_transport::{CallOptions, Class, Command, Peer, RequestDeadline, Transport, TransportErrorKind};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::lookup::{Lookup, Progress};
use crate::{
    cluster::{
        name_servers::{
            list::{NameServerList, NameServerPeers, SourceHandle},
            queries::NameServerQueries,
        },
        time_limit::MAX_SILENCE,
    },
    error::operation::{OperationError, PeerFailure},
    protocol::{
        operation::{self, Operation},
        proxy,
        route::{RouteRequest, TopicRoute},
    },
    runtime::time::until,
};

/// The name servers of a client. Each of them knows every route.
///
/// They are queried in order, starting with the one that responded last. The next is queried when the
/// previous one fails, has no route, or does not respond within [`HEDGE_DELAY`]. The first route wins. A hung
/// name server therefore costs little, and one that lacks a topic does not hide another that has it. If a
/// lookup after a failed send returns an unchanged route, the next lookup starts with another name server.
///
/// If the list comes from a URL or a `dns://` name and no name server has responded, refetching the list is
/// the last step in this sequence.
#[derive(Debug)]
pub(crate) struct NameServers {
    pub(super) transport: Transport,
    pub(super) list: NameServerList,
    /// Whether a lookup has ever returned a route, so that the client's credentials were right once.
    was_served: Arc<AtomicBool>,
}

/// A server that a lookup queries.
enum Source {
    NameServer(Peer),
    /// A URL or a `dns://` name, which may return a newer name server list.
    List(SourceHandle),
}

/// What a source has returned.
enum Found {
    Route(Box<TopicRoute>),
    NameServers(Arc<NameServerPeers>),
}

impl NameServers {
    pub(crate) fn new(transport: Transport, list: NameServerList) -> Self {
        Self { transport, list, was_served: Arc::default() }
    }

    /// The failures of a `lookup` for a caller that stops waiting at `now`.
    pub(super) fn unanswered(&self, lookup: &Lookup, now: Instant) -> Vec<PeerFailure> {
        lookup.unanswered(|peer| self.list.is_resolving(peer) || self.transport.is_resolving(peer), now)
    }

    /// The route of `topic` and the name server that has returned it, or the failure of each name server.
    pub(super) async fn ask(
        &self,
        topic: &Arc<str>,
        progress: &Arc<Progress>,
    ) -> Result<(TopicRoute, Peer), Vec<PeerFailure>> {
        let servers = self.list.current();
        let mut repeats: FuturesUnordered<_> =
            servers.all().iter().map(|peer| self.ask_again(peer, topic, progress)).collect();
        tokio::select! {
            biased;
            asked = self.ask_in_turn(&servers, topic, progress) => asked,
            Some(found) = repeats.next() => Ok(found),
        }
    }

    /// Asks each of the `servers` once.
    async fn ask_in_turn(
        &self,
        servers: &NameServerPeers,
        topic: &Arc<str>,
        progress: &Arc<Progress>,
    ) -> Result<(TopicRoute, Peer), Vec<PeerFailure>> {
        let mut rest: VecDeque<_> = servers.in_turn().cloned().map(Source::NameServer).collect();
        rest.extend(self.list.sources().map(Source::List));
        let mut known = servers.all().to_vec();
        let mut queries = NameServerQueries::new();
        loop {
            let next = iter::from_fn(|| rest.pop_front()).find(|source| source.is_needed(&queries.failures));
            match next {
                Some(source) => queries.ask(source.peer().clone(), self.query(source, topic, progress)),
                None if queries.is_done() => return Err(queries.failures),
                None => {}
            }
            let next_query = (!rest.is_empty()).then(|| Instant::now() + HEDGE_DELAY);
            match until(next_query, queries.next()).await.flatten() {
                Some((Found::Route(route), peer)) => {
                    self.list.current().responded(&peer);
                    return Ok((*route, peer));
                }
                Some((Found::NameServers(new), _)) => {
                    let new = Vec::from_iter(new.in_turn().filter(|peer| !known.contains(peer)).cloned());
                    rest.extend(new.iter().cloned().map(Source::NameServer));
                    known.extend(new);
                }
                None => {}
            }
        }
    }

    /// Once `peer` has failed, retries it periodically until it returns a route. Another, hung name server
    /// can keep the lookup in flight as long as callers keep arriving, and the topic may be created
    /// meanwhile.
    async fn ask_again(&self, peer: &Peer, topic: &Arc<str>, progress: &Arc<Progress>) -> (TopicRoute, Peer) {
        loop {
            sleep(REPEAT_INTERVAL).await;
            progress.needed().await;
            if !progress.has_failed(peer) {
                continue;
            }
            match self.route_query(peer, topic, progress).run().await {
                Ok(route) => {
                    self.list.current().responded(peer);
                    return (route, peer.clone());
                }
                Err(error) => progress.fail(peer, &error),
            }
        }
    }

    /// Waits until one name server has no route, and each of the others has had its turn to return one.
    pub(super) async fn seem_to_lack_route(&self, progress: &Progress) {
        progress.no_route().await;
        for _ in 1..self.list.current().all().len() {
            sleep(HEDGE_DELAY).await;
        }
    }

    /// Fails if `source` is a proxy in local mode, whose `route` (after address translation) points to a gRPC
    /// port. Nothing sent there would be stored, and a one-way message would not even fail.
    pub(super) async fn check_proxy(&self, source: &Peer, route: &TopicRoute) -> Result<(), OperationError> {
        let master = route.broker_datas.iter().find_map(|broker| broker.master()?.parse::<Peer>().ok());
        // In cluster mode the port is the proxy's own, unless it is forwarded.
        let Some(announced) = master.filter(|master| route.is_from_proxy && master.port() != source.port())
        else {
            return Ok(());
        };
        // A proxy that has just started needs seconds to greet its first connection there.
        let mut options = CallOptions::from(RequestDeadline::after(MAX_TIMEOUT));
        (options.class, options.connect_within) = (Class::Control, PROXY_DIAL);
        match operation::server_version(&self.transport, &announced, options).await {
            Err(error) if error.kind().is_http2_peer() => Err(OperationError::LocalProxy { announced }),
            // Other failures are reported by the requests that use the route.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn query(
        &self,
        source: Source,
        topic: &Arc<str>,
        progress: &Arc<Progress>,
    ) -> impl Future<Output = Result<Found, OperationError>> + Send + 'static {
        progress.ask(source.peer(), Instant::now());
        let query = self.route_query(source.peer(), topic, progress);
        let progress = progress.clone();
        async move {
            let found = match &source {
                Source::NameServer(_) => query.run().await.map(|route| Found::Route(Box::new(route))),
                Source::List(list) => list.fetch().await.map(Found::NameServers),
            };
            found.inspect_err(|error| progress.fail(source.peer(), error))
        }
    }

    fn route_query(&self, peer: &Peer, topic: &Arc<str>, progress: &Arc<Progress>) -> RouteQuery {
        RouteQuery {
            transport: self.transport.clone(),
            peer: peer.clone(),
            topic: topic.clone(),
            progress: progress.clone(),
            was_served: self.was_served.clone(),
        }
    }
}

impl Source {
    fn peer(&self) -> &Peer {
        match self {
            Self::NameServer(peer) => peer,
            Self::List(list) => list.source().peer(),
        }
    }

    /// Whether the source can help after these failures. Refetching a list is pointless if one of its name
    /// servers has responded.
    fn is_needed(&self, failures: &[PeerFailure]) -> bool {
        let Self::List(list) = self else { return true };
        let listed = list.peers();
        !failures.iter().any(|failure| {
            matches!(failure.error(), OperationError::Answer { .. }) && listed.contains(failure.peer())
        })
    }
}

/// A query for one route at one name server.
struct RouteQuery {
    transport: Transport,
    peer: Peer,
    topic: Arc<str>,
    progress: Arc<Progress>,
    was_served: Arc<AtomicBool>,
}

impl RouteQuery {
    /// Runs the query. A timeout retires the connection, so the short timeout is used only if an application
    /// call is waiting.
    async fn run(self) -> Result<TopicRoute, OperationError> {
        let urgent = &self.progress.urgent;
        if urgent.is_cancelled() {
            return self.ask(MIN_TIMEOUT).await;
        }
        let hurried = async {
            tokio::join!(urgent.cancelled(), sleep(HEDGE_DELAY));
            self.ask(MIN_TIMEOUT).await
        };
        tokio::select! {
            biased;
            route = self.ask(MAX_SILENCE) => route,
            route = hurried => route,
        }
    }

    /// Sends requests until the name server responds or fails, or until nobody has waited for [`IDLE_LIMIT`].
    ///
    /// The first request gets `timeout`, and each retry four times as long, up to [`MAX_TIMEOUT`]. Retries
    /// help if the connection is silently dead. A late response to an earlier request is accepted too,
    /// because the name server may just be slow. A lost connection is retried, since a new one may reach
    /// another server at the same address.
    async fn ask(&self, mut timeout: Duration) -> Result<TopicRoute, OperationError> {
        let mut late = JoinSet::new();
        // Reported in place of a later backoff error, because it is the cause.
        let mut first_error = None;
        loop {
            let header = RouteRequest { topic: Cow::Borrowed(&self.topic) };
            let called = tokio::select! {
                biased;
                Some(response) = first_response(&mut late) => return self.read(&response),
                called = self.transport.call_with_resend(&self.peer, header.request(Bytes::new()), timeout) => called,
            };
            let error = match called {
                Ok(completed) => return self.read(&completed.response),
                Err(error) => error,
            };
            let pause = match error.kind() {
                TransportErrorKind::DeadlineExpired => REPLACEMENT_TIME,
                TransportErrorKind::BackingOff { remaining, .. } if !late.is_empty() => *remaining,
                TransportErrorKind::ConnectionLost(_) if first_error.is_none() => Duration::ZERO,
                TransportErrorKind::BackingOff { .. } => return Err(first_error.unwrap_or(error).into()),
                _ => return Err(error.into()),
            };
            if let Some(answer) = error.late_answer().cloned() {
                late.spawn(async move { answer.wait().await });
                timeout = (timeout * 4).min(MAX_TIMEOUT);
            }
            let was_first = first_error.is_none();
            let first_error = first_error.get_or_insert(error);
            let next = async {
                sleep(pause).await;
                // The first retry happens even without waiters, because the connection may have been dead.
                if !was_first {
                    self.progress.needed().await;
                }
            };
            tokio::select! {
                biased;
                // Later callers will find the route in the cache.
                Some(response) = first_response(&mut late) => return self.read(&response),
                () = next => {}
                () = sleep(IDLE_LIMIT) => return Err(first_error.clone().into()),
            }
        }
    }

    fn read(&self, response: &Command) -> Result<TopicRoute, OperationError> {
        let mut status = match operation::read::<RouteRequest<'_>>(response) {
            Ok(route) => {
                self.was_served.store(true, Relaxed);
                return route.map_err(|reason| OperationError::Unreadable { content: "route", reason });
            }
            Err(status) => status,
        };
        // A client that was never served probably has a wrong access key, and must fail at once.
        if self.was_served.load(Relaxed)
            && proxy::is_from_proxy(response)
            && let Some(outage) = proxy::lost_user(&status.remark)
        {
            (status.code, status.remark) = outage;
        }
        Err(status.into())
    }
}

/// The first late response to any of the earlier requests. `None` if none can come any more. Cancel safe.
async fn first_response(late: &mut JoinSet<Option<Command>>) -> Option<Command> {
    while let Some(ended) = late.join_next().await {
        if let Ok(Some(response)) = ended {
            return Some(response);
        }
    }
    None
}

/// How long a name server may take before a hedged request goes to the next one.
pub(super) const HEDGE_DELAY: Duration = Duration::from_millis(200);
/// The pause before a name server that has failed is asked again, while the lookup waits for another one.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of the first request while an application call is waiting. It is short so that the call has
/// time to retry on a new connection if the old one is dead.
pub(super) const MIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before a retry, which lets the transport retire a silent connection.
const REPLACEMENT_TIME: Duration = Duration::from_millis(50);
/// The maximum timeout of a retry.
const MAX_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a query continues while nobody waits for it.
const IDLE_LIMIT: Duration = Duration::from_secs(7);
/// How long a lookup waits for a connection to the address that a proxy has announced.
const PROXY_DIAL: Duration = Duration::from_millis(500);
