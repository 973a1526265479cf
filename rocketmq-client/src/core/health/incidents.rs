//! Which changes in the state of a broker get a log line. Pure: time is an argument.
//!
//! An *incident* begins with the first trouble of a broker, and ends when the broker stores a message after [`CALM`] without any. Each kind
//! of trouble is news once in an incident, so a broker that flaps has a single one.

use std::{collections::BTreeMap, time::Duration};

use rocketmq_transport::{Code, Stage, TransportError, TransportErrorKind};
use tokio::time::Instant;

use crate::{address::broker::BrokerAddress, cluster::latency::SLOW};

/// What is wrong with a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Its connection is lost, or none can be opened.
    Unreachable,
    /// It answers too late, or not at all. A single request cannot tell which.
    Unresponsive,
    /// It answers sends with this error.
    Refusing(Code),
    /// No replica confirms what it stores.
    NotReplicating,
    /// Its disk does not confirm in time what it stores.
    NotFlushing,
}

impl Trouble {
    /// The trouble of a broker that is to blame for `error`. `None` if the error does not tell.
    pub(crate) fn of(error: &TransportError) -> Option<Self> {
        match error.kind() {
            // The transport backs off after a failed dial as well as after a silent connection, so this could be either.
            TransportErrorKind::BackingOff { .. } => None,
            _ if error.stage() == Stage::Connect => Some(Self::Unreachable),
            _ => Some(Self::Unresponsive),
        }
    }
}

/// The brokers that have an incident, or a sign of one.
#[derive(Debug, Default)]
pub(super) struct Incidents(BTreeMap<BrokerAddress, Incident>);

#[derive(Debug)]
struct Incident {
    began: Instant,
    last_trouble: Instant,
    /// At most [`MAX_TROUBLES`]. Empty while there are only sends that were given up early.
    reported: Vec<Trouble>,
    /// For how long such sends have been waiting since the last stored message, and when the last of them ended.
    unanswered: (Duration, Instant),
}

impl Incidents {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records `trouble`, and returns whether it is news.
    pub(super) fn add(&mut self, broker: &BrokerAddress, trouble: Trouble, now: Instant) -> bool {
        let incident = self.entry(broker, now);
        incident.last_trouble = now;
        let is_news = !incident.reported.contains(&trouble) && incident.reported.len() < MAX_TROUBLES;
        if is_news {
            incident.reported.push(trouble);
        }
        is_news
    }

    /// Records a send that has waited from `began` on, and was given up. Returns whether such sends have by now waited for [`SLOW`] without
    /// a stored message in between. The time in which several have waited counts once.
    pub(super) fn add_unanswered(&mut self, broker: &BrokerAddress, began: Instant, now: Instant) -> bool {
        let (waited, until) = &mut self.entry(broker, began).unanswered;
        *waited += now.saturating_duration_since(began.max(*until));
        *until = now;
        *waited >= SLOW
    }

    /// Records that `broker` has stored a message as it should. If that ends an incident, returns how long the trouble has lasted.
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

    /// A broker that was removed, or has moved, never recovers.
    fn forget_old(&mut self, now: Instant) {
        self.0.retain(|_, incident| now < incident.last_trouble + MAX_AGE);
    }
}

/// Twice the longest time for which sends avoid a broker, so that one which still fails is tried within it.
const CALM: Duration = Duration::from_secs(60);
/// How long after its last trouble an incident is forgotten, without a line about a recovery.
const MAX_AGE: Duration = Duration::from_secs(3_600);
/// A peer can answer with ever new codes.
const MAX_TROUBLES: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(name: &str) -> BrokerAddress {
        BrokerAddress { name: name.into(), peer: "h:1".parse().unwrap() }
    }

    #[test]
    fn a_broker_that_never_returns_is_forgotten() {
        let (mut incidents, now) = (Incidents::default(), Instant::now());
        assert!(incidents.add(&broker("a"), Trouble::Unreachable, now));
        assert_eq!(incidents.add_stored(&broker("b"), now + MAX_AGE), None);
        assert!(incidents.is_empty());
    }

    #[test]
    fn the_waits_of_dropped_sends_add_up_only_where_they_do_not_overlap() {
        let (mut incidents, start) = (Incidents::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        let waits = [(0, 200), (0, 200), (10, 210), (9_000, 9_200), (9_200, 9_400)];
        let found = waits.map(|(began, now)| incidents.add_unanswered(&broker("a"), at(began), at(now)));
        assert_eq!(found, [false, false, false, false, true]);
    }
}
