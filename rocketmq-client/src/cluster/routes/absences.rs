//! Decides what a message does if its key selects a broker that the route has no master for.
//!
//! A restarted name server lists each broker only when it registers again. A master whose connection is still
//! open is therefore not absent, and its keys continue there. A message for an absent broker waits, but only
//! until the absence is as long as its timeout. Otherwise every sender would spend its time on such messages.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use rocketmq_transport::{Peer, PendingRequestOwner, Transport};
use tokio::time::Instant;

use super::{publish::PublishRoute, unlisted::HEARD_WITHIN};
use crate::protocol::route::TopicRoute;

/// The state of a broker whose keys are [held](PublishRoute::is_held), for one message.
pub(crate) enum HeldBroker {
    /// It still runs. This earlier route leads to it, and is valid for one request.
    Running(Arc<PublishRoute>),
    /// The message waits for it until then. `None` means without a limit.
    Awaited(Option<Instant>),
    /// It is overdue by an old route. The lookup in flight will show whether it has returned.
    Doubtful,
    /// It has been absent for longer than the message may wait.
    Overdue,
}

/// The brokers of one topic whose keys are held, by name.
#[derive(Debug, Default)]
pub(super) struct Absences(BTreeMap<Arc<str>, Absence>);

#[derive(Debug)]
struct Absence {
    /// When the broker left the route, or later, when its `connection` was found to be unusable.
    since: Instant,
    connection: Option<OpenConnection>,
}

/// The connection to a master from before it left the route. A new one could reach another broker that has
/// taken over the address.
#[derive(Debug)]
struct OpenConnection {
    /// The last route with the master.
    route: Arc<PublishRoute>,
    peer: Peer,
    generation: PendingRequestOwner,
}

impl Absences {
    /// Records that `new`, the view of `whole`, replaces `old`.
    pub(super) fn update(
        &mut self,
        old: Option<&Arc<PublishRoute>>,
        new: &PublishRoute,
        whole: &TopicRoute,
        transport: &Transport,
        now: Instant,
    ) {
        let mut known = mem::take(&mut self.0);
        let names = new.keys().brokers().iter().map(|broker| broker.name());
        for name in names.filter(|name| new.named(name).is_none()) {
            let mut absence = known.remove(name).unwrap_or_else(|| Absence {
                since: now,
                connection: old.and_then(|old| OpenConnection::to(name, old, transport, now)),
            });
            absence.close_if(now, |open| !open.is_own(whole) || !open.is_alive(transport));
            self.0.insert(name.clone(), absence);
        }
    }

    /// The state of `broker` by the cached route, for a message that may wait for `patience`.
    pub(super) fn state(
        &mut self,
        broker: &str,
        patience: Duration,
        transport: &Transport,
        now: Instant,
    ) -> HeldBroker {
        let Some(absence) = self.0.get_mut(broker) else {
            // The cached route is newer than the caller's.
            return HeldBroker::Awaited(now.checked_add(patience));
        };
        absence.close_if(now, |open| !open.is_alive(transport));
        match (&absence.connection, absence.since.checked_add(patience)) {
            (Some(open), _) => HeldBroker::Running(Arc::clone(&open.route)),
            (None, end) if end.is_none_or(|end| now < end) => HeldBroker::Awaited(end),
            (None, _) => HeldBroker::Overdue,
        }
    }
}

impl Absence {
    /// Gives up the connection if it `is_unusable`, or after [`MAX_UNLISTED`].
    fn close_if(&mut self, now: Instant, is_unusable: impl FnOnce(&OpenConnection) -> bool) {
        if self.connection.take_if(|open| self.since + MAX_UNLISTED <= now || is_unusable(open)).is_some() {
            self.since = now;
        }
    }
}

impl OpenConnection {
    fn to(broker: &str, route: &Arc<PublishRoute>, transport: &Transport, now: Instant) -> Option<Self> {
        let peer = route.named(broker)?.master.clone();
        let generation = transport.generation(&peer)?;
        // The system of a frozen broker still accepts connections.
        let responds = now < transport.last_received(&peer)? + HEARD_WITHIN;
        responds.then(|| Self { route: Arc::clone(route), peer, generation })
    }

    fn is_alive(&self, transport: &Transport) -> bool {
        transport.generation(&self.peer) == Some(self.generation)
    }

    /// Whether the connection leads to the master itself, and not to a proxy or to a node that `route` lists
    /// in another role.
    fn is_own(&self, route: &TopicRoute) -> bool {
        let mut addresses =
            route.broker_datas.iter().flat_map(|broker| broker.broker_addrs.values().flatten());
        !route.is_from_proxy
            && !addresses.any(|address| address.parse().is_ok_and(|it: Peer| it == self.peer))
    }
}

/// How long keys continue at a master that the route lacks. Brokers register at least once a minute, and
/// consumers cannot find the messages of one that does not.
const MAX_UNLISTED: Duration = Duration::from_mins(2);
