//! Decides which changes in a broker's health are logged. Does no I/O, and takes the time as an argument.
//!
//! An *incident* starts with a broker's first fault ([`Trouble`]). It ends when the broker stores a message
//! after [`CALM`] without a fault. Each kind of fault is logged once per incident, so a flapping broker does
//! not flood the log.

use std::{collections::BTreeMap, time::Duration};

use rocketmq_transport::{Code, Stage, TransportError, TransportErrorKind};
use tokio::time::Instant;

use super::table::MAX_COOL_DOWN;
use crate::{address::broker::BrokerAddress, cluster::brokers::latency::SLOW};

/// What is wrong with a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Its connection is lost, or none can be opened.
    Unreachable,
    /// It responds too late, or not at all. A single request cannot tell which.
    Unresponsive,
    /// It rejects sends with this status.
    Refusing(Code),
    /// No replica confirms what it stores.
    NotReplicating,
    /// It does not flush stored messages to disk in time.
    NotFlushing,
}

impl Trouble {
    /// Classifies an `error` that the broker caused. `None` if the error is ambiguous.
    pub(crate) fn of(error: &TransportError) -> Option<Self> {
        match error.kind() {
            // The transport backs off after a failed dial as well as after a silent connection, so this could
            // be either.
            TransportErrorKind::BackingOff { .. } => None,
            _ if error.stage() == Stage::Connect => Some(Self::Unreachable),
            _ => Some(Self::Unresponsive),
        }
    }
}

/// The brokers with an ongoing or suspected incident.
#[derive(Debug, Default)]
pub(super) struct Incidents(BTreeMap<BrokerAddress, Incident>);

#[derive(Debug)]
struct Incident {
    began: Instant,
    last_trouble: Instant,
    /// The faults logged so far, at most [`MAX_TROUBLES`]. Empty while the only evidence is sends that were
    /// abandoned early.
    reported: Vec<Trouble>,
    /// The total time that abandoned sends have waited since the last stored message, and when the latest was
    /// abandoned.
    unanswered: (Duration, Instant),
}

impl Incidents {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records `trouble`, and returns whether it is new in this incident.
    pub(super) fn add(&mut self, broker: &BrokerAddress, trouble: Trouble, now: Instant) -> bool {
        let incident = self.entry(broker, now);
        incident.last_trouble = now;
        let is_news = !incident.reported.contains(&trouble) && incident.reported.len() < MAX_TROUBLES;
        if is_news {
            incident.reported.push(trouble);
        }
        is_news
    }

    /// Records a send that was abandoned after waiting since `began`. Returns whether abandoned sends have
    /// now waited for [`SLOW`] in total, without a stored message in between. Overlapping waits count once.
    pub(super) fn add_unanswered(&mut self, broker: &BrokerAddress, began: Instant, now: Instant) -> bool {
        let (waited, until) = &mut self.entry(broker, began).unanswered;
        *waited += now.saturating_duration_since(began.max(*until));
        *until = now;
        *waited >= SLOW
    }

    /// Records that `broker` stored a message normally. If that ends an incident, returns the incident's
    /// duration.
    pub(super) fn add_stored(&mut self, broker: &BrokerAddress, now: Instant) -> Option<Duration> {
        let Some(incident) = self.0.get_mut(broker) else {
            self.forget_old(now);
            return None;
        };
        let is_reported = !incident.reported.is_empty();
        if is_reported && now < incident.last_trouble + CALM {
            incident.unanswered = (Duration::ZERO, now);
            return None;
        }
        let lasted = incident.last_trouble - incident.began;
        self.0.remove(broker);
        is_reported.then_some(lasted)
    }

    fn entry(&mut self, broker: &BrokerAddress, now: Instant) -> &mut Incident {
        self.forget_old(now);
        self.0.entry(broker.clone()).or_insert_with(|| Incident {
            began: now,
            last_trouble: now,
            reported: Vec::new(),
            unanswered: (Duration::ZERO, now),
        })
    }

    /// Expires old incidents, because a broker that was removed or has moved never reports a recovery.
    fn forget_old(&mut self, now: Instant) {
        self.0.retain(|_, incident| now < incident.last_trouble + MAX_AGE);
    }
}

/// How long a broker must be free of faults before its incident can end. It is twice the longest cool-down,
/// so that a broker that is still failing gets tried, and fails, within this time.
const CALM: Duration = MAX_COOL_DOWN.saturating_mul(2);
/// How long after its last fault an incident is forgotten, without logging a recovery.
const MAX_AGE: Duration = Duration::from_hours(1);
/// Bounds an incident's memory and log lines, since a peer can keep responding with new status codes.
const MAX_TROUBLES: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(name: &str) -> BrokerAddress {
        BrokerAddress { name: name.into(), peer: "h:1".parse().unwrap() }
    }

    #[test]
    fn a_broker_that_never_returns_is_forgotten() {
        let mut incidents = Incidents::default();
        let now = Instant::now();
        assert!(incidents.add(&broker("a"), Trouble::Unreachable, now));
        assert_eq!(incidents.add_stored(&broker("b"), now + MAX_AGE), None);
        assert!(incidents.is_empty());
    }

    #[test]
    fn the_waits_of_dropped_sends_add_up_only_where_they_do_not_overlap() {
        let mut incidents = Incidents::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let waits = [(0, 200), (0, 200), (10, 210), (9_000, 9_200), (9_200, 9_400)];
        let found = waits.map(|(began, now)| incidents.add_unanswered(&broker("a"), at(began), at(now)));
        assert_eq!(found, [false, false, false, false, true]);
    }
}
