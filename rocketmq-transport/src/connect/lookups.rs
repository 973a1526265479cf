//! Name lookups that outlive the dial that started them.
//!
//! When a machine's first DNS server is dead, each lookup takes 5 s and then succeeds. No dial waits that
//! long, so a lookup runs in a task of its own, and two rules let its result serve later dials:
//!
//! - A dial joins the lookup in flight for its peer. Lookups therefore do not pile up.
//! - The addresses from a slow lookup are kept for one dial, unless a dial has had the time to try them.
//!
//! Nothing else is cached, because an old address may belong to another server.

use std::{
    collections::HashMap,
    future::poll_fn,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use tokio::{
    runtime::{self, Handle},
    sync::oneshot,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{
    error::{ConnectError, LookupContinues},
    resolver::{Resolver, Resolving},
    until::until,
};
use crate::{
    core::{deadline::RequestDeadline, sync::Mutex},
    error::excerpt::ErrorChain,
    io::peer::Peer,
    runtime::panic::{UserCode, catch_async},
};

/// The lookups of one connector and its clones. Dropping it cancels them.
#[derive(Debug)]
pub(super) struct Lookups {
    resolver: Arc<dyn Resolver>,
    state: Arc<Mutex<State>>,
    dropped: CancellationToken,
}

#[derive(Debug, Default)]
struct State {
    /// The callers that wait for each lookup in flight.
    in_flight: HashMap<Key, Vec<oneshot::Sender<Resolved>>>,
    /// The result of each peer's last lookup, if that was slow and has succeeded.
    kept: HashMap<Peer, Kept>,
}

/// A lookup is shared only within its runtime, because nobody may be driving another one.
type Key = (Peer, runtime::Id);
type Resolved = io::Result<Vec<SocketAddr>>;

#[derive(Debug)]
struct Kept {
    addresses: Vec<SocketAddr>,
    until: Instant,
}

impl Lookups {
    pub(super) fn new(resolver: Arc<dyn Resolver>) -> Self {
        Self { resolver, state: Arc::default(), dropped: CancellationToken::new() }
    }

    /// The addresses for a dial to `peer`. If `deadline` expires first, the error holds [`LookupContinues`].
    /// Dropping the future does not cancel the lookup.
    pub(super) async fn addresses(&self, peer: &Peer, deadline: RequestDeadline) -> Resolved {
        match self.take_kept(peer) {
            Some(addresses) => Ok(addresses),
            None => self.look_up(peer, deadline).await,
        }
    }

    /// Removes the addresses that are kept for the next dial to `peer`.
    pub(super) fn take_kept(&self, peer: &Peer) -> Option<Vec<SocketAddr>> {
        let kept = self.state.lock().kept.remove(peer)?;
        (Instant::now() < kept.until).then_some(kept.addresses)
    }

    async fn look_up(&self, peer: &Peer, deadline: RequestDeadline) -> Resolved {
        if let Ok(literal) = peer.host().parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(literal, peer.port())]);
        }
        let began = Instant::now();
        match until(deadline.at(), self.join_or_start(peer, deadline, began)).await {
            Some(Ok(resolved)) => resolved,
            Some(Err(_)) => Err(io::Error::other("the runtime of the lookup has shut down")),
            None => Err(io::Error::new(io::ErrorKind::TimedOut, LookupContinues(began.elapsed()))),
        }
    }

    fn join_or_start(
        &self,
        peer: &Peer,
        deadline: RequestDeadline,
        now: Instant,
    ) -> oneshot::Receiver<Resolved> {
        let (sender, receiver) = oneshot::channel();
        let key = (peer.clone(), Handle::current().id());
        let mut state = self.state.lock();
        if let Some(waiters) = state.in_flight.get_mut(&key) {
            waiters.retain(|waiter| !waiter.is_closed());
            waiters.push(sender);
            return receiver;
        }
        state.in_flight.insert(key.clone(), vec![sender]);
        // A runtime that is shutting down drops the task at once, and that takes the lock.
        drop(state);
        let lookup = Lookup {
            key,
            state: Arc::clone(&self.state),
            limit: deadline.at().map_or(MAX_LOOKUP, |at| MAX_LOOKUP.max(at.saturating_duration_since(now))),
            slow: SLOW.min(deadline.remaining(now) / 2),
            hedge_at: deadline.at(),
            has_ended: false,
        };
        tokio::spawn(self.dropped.clone().run_until_cancelled_owned(lookup.run(Arc::clone(&self.resolver))));
        receiver
    }
}

impl Resolver for Lookups {
    fn resolve<'a>(&'a self, peer: &'a Peer) -> Resolving<'a> {
        Box::pin(self.look_up(peer, RequestDeadline::never()))
    }
}

impl Drop for Lookups {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}

/// The task's side of a lookup. It owns the entry in [`State::in_flight`].
struct Lookup {
    key: Key,
    state: Arc<Mutex<State>>,
    limit: Duration,
    /// A lookup that takes this long leaves a dial too little time, so its result is kept.
    slow: Duration,
    /// When the resolver is asked a second time, since the first query may hang for good.
    hedge_at: Option<Instant>,
    /// Set once the entry is removed. The drop then leaves the key alone, since a new lookup may own it.
    has_ended: bool,
}

impl Lookup {
    async fn run(mut self, resolver: Arc<dyn Resolver>) {
        let began = Instant::now();
        let hedged = async {
            let mut first = resolver.resolve(&self.key.0);
            if let Some(resolved) = until(self.hedge_at, &mut first).await {
                return resolved;
            }
            let mut second = resolver.resolve(&self.key.0);
            poll_fn(|context| match first.as_mut().poll(context) {
                Poll::Pending => second.as_mut().poll(context),
                ready => ready,
            })
            .await
        };
        let resolving = until(began.checked_add(self.limit), hedged);
        let resolved = match catch_async(UserCode::Resolver, resolving).await {
            Ok(Some(resolved)) => resolved,
            Ok(None) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("the resolver gave no answer within {} ms", self.limit.as_millis()),
            )),
            Err(panicked) => Err(panicked.into()),
        };
        let mut waiters = self.end(&resolved, began).into_iter();
        let Some(first) = waiters.next() else { return };
        // An `io::Error` cannot be cloned, so the other waiters get its kind and its text.
        for waiter in waiters {
            let copy = |error: &io::Error| io::Error::new(error.kind(), ErrorChain::new(error).to_string());
            drop(waiter.send(resolved.as_ref().cloned().map_err(copy)));
        }
        drop(first.send(resolved));
    }

    /// Removes the entry, keeps the result if later dials may need it, and returns the remaining waiters.
    fn end(&mut self, resolved: &Resolved, began: Instant) -> Vec<oneshot::Sender<Resolved>> {
        let now = Instant::now();
        let peer = &self.key.0;
        let mut state = self.state.lock();
        self.has_ended = true;
        let mut waiters = state.in_flight.remove(&self.key).unwrap_or_default();
        waiters.retain(|waiter| !waiter.is_closed());
        state.kept.retain(|other, kept| other != peer && now < kept.until);
        if let Ok(addresses) = resolved
            && !addresses.is_empty()
            && (waiters.is_empty() || now - began >= self.slow)
        {
            state.kept.insert(peer.clone(), Kept { addresses: addresses.clone(), until: now + MAX_AGE });
        }
        waiters
    }
}

impl Drop for Lookup {
    fn drop(&mut self) {
        if !self.has_ended {
            let waiters = self.state.lock().in_flight.remove(&self.key);
            drop(waiters);
        }
    }
}

/// Whether a dial has failed only because its lookup needs more time, so that the next dial can join it.
pub(crate) fn lookup_continues(error: &io::Error) -> bool {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(ConnectError::Resolve { source, .. }) => {
            source.get_ref().is_some_and(|inner| inner.is::<LookupContinues>())
        }
        _ => false,
    }
}

/// How long a lookup may take, unless the dial that starts it has more time.
const MAX_LOOKUP: Duration = Duration::from_secs(30);
/// A lookup is slow if it takes this long, or half the time of its dial.
const SLOW: Duration = Duration::from_secs(1);
/// How long addresses are kept. This serves a caller that comes once a minute. Much older addresses may
/// belong to another server.
const MAX_AGE: Duration = Duration::from_mins(2);
