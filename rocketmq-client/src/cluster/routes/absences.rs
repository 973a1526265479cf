//! Decides what a message does if its key selects a broker that the route has no master for.
//!
//! A master that still runs (`unlisted.rs`) is not absent, and its keys continue there. A message for an
//! absent broker waits, but only until the absence is as long as its timeout. Otherwise every sender would
//! spend its time on such messages.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use rocketmq_transport::Transport;
use tokio::time::Instant;

use super::{
    publish::PublishRoute,
    unlisted::{UnlistedMaster, UnlistedMasters},
};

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
    /// When the broker left the route, or later, when its master was found to be unusable.
    since: Instant,
    /// Whether sends could still use its master at the last check.
    was_running: bool,
}

impl Absences {
    /// Records that sends now use the route `new`.
    pub(super) fn update(
        &mut self,
        new: &PublishRoute,
        unlisted: &UnlistedMasters,
        transport: &Transport,
        now: Instant,
    ) {
        let mut known = mem::take(&mut self.0);
        let names = new.keys().brokers().iter().map(|broker| broker.name());
        for name in names.filter(|name| new.named(name).is_none()) {
            let mut absence = known.remove(name).unwrap_or(Absence { since: now, was_running: false });
            absence.check(unlisted.get(name, transport), now);
            self.0.insert(name.clone(), absence);
        }
    }

    /// The state of `broker` by the cached route, for a message that may wait for `patience`.
    pub(super) fn state(
        &mut self,
        broker: &str,
        master: Option<&UnlistedMaster>,
        patience: Duration,
        now: Instant,
    ) -> HeldBroker {
        let Some(absence) = self.0.get_mut(broker) else {
            // The cached route is newer than the caller's.
            return HeldBroker::Awaited(now.checked_add(patience));
        };
        match (absence.check(master, now), absence.since.checked_add(patience)) {
            (Some(route), _) => HeldBroker::Running(Arc::clone(route)),
            (None, end) if end.is_none_or(|end| now < end) => HeldBroker::Awaited(end),
            (None, _) => HeldBroker::Overdue,
        }
    }
}

impl Absence {
    /// Returns the route to the broker's `master`, if sends may still use it.
    fn check<'m>(
        &mut self,
        master: Option<&'m UnlistedMaster>,
        now: Instant,
    ) -> Option<&'m Arc<PublishRoute>> {
        let route = master.and_then(|master| master.route(now));
        if mem::replace(&mut self.was_running, route.is_some()) {
            self.since = now;
        }
        route
    }
}
