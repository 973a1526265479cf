//! Incidents: the faults and changes that a schedule injects, each with its cause, place and time span.

use std::time::Duration;

use rocketmq_client::MessageQueue;
use tokio::time::Instant;

use super::bounds::{DELAY, GRACE_PERIOD, RECOVERY};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// A process exits without time to finish its messages.
    Crash,
    /// A dead process's hand-over lock expires, and the queue's owner has not acquired it yet.
    OrphanedLock,
    /// Requests or connections are lost, late or refused.
    Network,
    /// A master is down.
    Outage,
    /// A broker runs, but it throttles sends, is closed for writing, or is missing from the routes.
    Refusal,
    /// A reset, a seek or an election has moved the group.
    Operator,
    /// The application keeps a message unfinished for longer than a hand-over waits.
    SlowHandler,
    /// All handlers fail or wait.
    Database,
    /// A process starts or shuts down.
    Deployment,
    /// Several members store the start offsets of a new group at once. No schedule injects this.
    NewGroup,
}

impl Cause {
    /// Whether it can make a send fail.
    pub(crate) const fn fails_sends(self) -> bool {
        matches!(self, Self::Network | Self::Outage | Self::Refusal)
    }

    /// Whether healthy messages may wait for it.
    pub(crate) const fn delays_messages(self) -> bool {
        !matches!(self, Self::SlowHandler | Self::OrphanedLock)
    }
}

/// The scope of an incident: a process, a broker or a queue, or a process's traffic with a broker or queue.
/// `None` matches anything.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    process: Option<usize>,
    broker: Option<String>,
    queue: Option<MessageQueue>,
}

impl Place {
    /// Matches every place. Used for the database, which all handlers share, and for queries about the whole
    /// service.
    pub(crate) const ANYWHERE: Self = Self { process: None, broker: None, queue: None };

    pub(crate) fn process(process: usize) -> Self {
        Self::ANYWHERE.in_process(process)
    }

    pub(crate) fn broker(broker: &str) -> Self {
        Self { broker: Some(broker.to_owned()), ..Self::ANYWHERE }
    }

    pub(crate) fn queue(queue: &MessageQueue) -> Self {
        Self { queue: Some(queue.clone()), ..Self::broker(queue.broker()) }
    }

    pub(crate) fn in_process(self, process: usize) -> Self {
        Self { process: Some(process), ..self }
    }

    fn overlaps(&self, other: &Self) -> bool {
        fn agree<T: PartialEq>(one: &Option<T>, other: &Option<T>) -> bool {
            one.is_none() || other.is_none() || one == other
        }
        agree(&self.process, &other.process)
            && agree(&self.broker, &other.broker)
            && agree(&self.queue, &other.queue)
    }
}

#[derive(Debug)]
pub(super) struct Incident {
    pub(super) cause: Cause,
    place: Place,
    pub(super) from: Instant,
    until: Instant,
}

impl Incident {
    /// The last instant at which the incident can have an effect.
    fn felt_until(&self) -> Instant {
        // These causes leave no timeout, connection or route to recover from.
        if matches!(self.cause, Cause::SlowHandler | Cause::OrphanedLock) {
            self.until
        } else {
            self.until + GRACE_PERIOD
        }
    }
}

/// All incidents, ordered by start time.
#[derive(Debug, Default)]
pub(crate) struct Incidents(Vec<Incident>);

impl Incidents {
    /// Records an incident that begins now, and lasts for `time`.
    pub(crate) fn add(&mut self, cause: Cause, place: Place, time: Duration) {
        let from = Instant::now();
        self.0.push(Incident { cause, place, from, until: from + time });
    }

    /// The incidents that may have affected `place` at or after `since`.
    pub(super) fn at(&self, place: &Place, since: Instant) -> impl DoubleEndedIterator<Item = &Incident> {
        self.0.iter().filter(move |it| it.felt_until() >= since && it.place.overlaps(place))
    }

    /// Whether an incident whose cause satisfies `applies` may have affected `place` at or after `since`.
    pub(crate) fn any(&self, place: &Place, since: Instant, applies: impl Fn(Cause) -> bool) -> bool {
        self.at(place, since).any(|it| applies(it.cause))
    }

    /// The processing deadline of a healthy message that was `stored` at `place` behind a `backlog`. An
    /// incident that begins after the deadline does not extend it.
    pub(super) fn deadline(&self, place: &Place, stored: Instant, backlog: Duration) -> Instant {
        let delaying = self.0.iter().filter(|it| it.cause.delays_messages() && it.place.overlaps(place));
        delaying.fold(stored + DELAY + backlog, |deadline, incident| match incident.from <= deadline {
            true => deadline.max(incident.until + RECOVERY + backlog),
            false => deadline,
        })
    }

    /// When the last incident no longer has an effect.
    pub(crate) fn over_at(&self) -> Instant {
        self.0.iter().map(|incident| incident.until + RECOVERY).fold(Instant::now(), Instant::max)
    }
}
