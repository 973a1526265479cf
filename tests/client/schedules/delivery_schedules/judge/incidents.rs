//! The faults and changes of a schedule: what each one is, where and when.

use std::time::Duration;

use rocketmq_client::MessageQueue;
use tokio::time::Instant;

use super::bounds::{AFTERMATH, DELAY, RECOVERY};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// A process ends without the time to finish its messages.
    Crash,
    /// The hand-over lock of a process that has ended expires, and the owner of the queue has yet to take it.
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

/// A process, a broker or a queue, or a process at one of those. A part that is not named can be any.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    process: Option<usize>,
    broker: Option<String>,
    queue: Option<MessageQueue>,
}

impl Place {
    /// For the database, which all handlers share, and for questions about the whole service.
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
    /// When it can last have an effect.
    fn felt_until(&self) -> Instant {
        // These leave no timeout, connection or route to recover from.
        if matches!(self.cause, Cause::SlowHandler | Cause::OrphanedLock) {
            self.until
        } else {
            self.until + AFTERMATH
        }
    }
}

/// In the order of their beginnings.
#[derive(Debug, Default)]
pub(crate) struct Incidents(Vec<Incident>);

impl Incidents {
    /// Records an incident that begins now, and lasts for `time`.
    pub(crate) fn add(&mut self, cause: Cause, place: Place, time: Duration) {
        let from = Instant::now();
        self.0.push(Incident { cause, place, from, until: from + time });
    }

    /// Those that can have had an effect at `place` from `since` on.
    pub(super) fn at(&self, place: &Place, since: Instant) -> impl DoubleEndedIterator<Item = &Incident> {
        self.0.iter().filter(move |it| it.felt_until() >= since && it.place.overlaps(place))
    }

    /// Whether a cause that `applies` can have had an effect at `place` from `since` on.
    pub(crate) fn any(&self, place: &Place, since: Instant, applies: impl Fn(Cause) -> bool) -> bool {
        self.at(place, since).any(|it| applies(it.cause))
    }

    /// When a healthy message has to be processed that was `stored` at `place` behind a `backlog`. An incident after that time excuses nothing.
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
