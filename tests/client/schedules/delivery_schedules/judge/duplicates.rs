//! The "explained duplicates" invariant: every duplicate needs a cause. A redelivery is a duplicate unless
//! the previous delivery failed.
//!
//! An incident is a cause only if it affected the message. It must have hit the message's broker or queue, or
//! a process that held the message, and must have begun before the send finished or the record was committed.
//! The broker model records that evidence as each message's [`Custody`].
//!
//! The accepted causes depend on how the message is redelivered:
//!
//! - To a consumer that kept its queue: an operator, the handler's timeout, or an earlier start offset that
//!   another member of a new group stored late.
//! - Through POP: an operator, a crash, the network or an outage; or the message's own handler, if it was too
//!   slow for a shutdown.
//! - To the queue's next owner, or as another record: also handlers that were too slow for a hand-over, or an
//!   orphaned lock; or a start offset that another member of a new group stored late.
//!
//! A deployment or a refused send is never a cause.

use std::time::Duration;

use tokio::time::Instant;

use super::incidents::{Cause, Incidents, Place};
use crate::support::group_brokers::{Brokers, Custody, Handling};

/// One delivery of a message to a handler.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    pub(crate) record: usize,
    /// The process number, and how many times the queue has been assigned to that process. `None` with POP,
    /// where queues have no owners.
    pub(crate) owner: Option<(usize, usize)>,
    pub(crate) at: Instant,
    pub(crate) is_finished: bool,
}

impl Delivery {
    /// The cause that explains why this delivery duplicates `earlier`, if there is one.
    pub(super) fn cause(&self, earlier: &Self, brokers: &Brokers, incidents: &Incidents) -> Option<Cause> {
        if self.owner.is_some() && !earlier.is_finished && self.at - earlier.at >= PROCESS_TIMEOUT {
            return Some(Cause::SlowHandler);
        }
        let is_same_record = self.record == earlier.record;
        let cause_in = |custody: &Custody| {
            let place = Place::queue(&custody.queue).in_process(custody.host);
            let of_consumer = self.possible_causes(earlier, &place, incidents);
            let (until, causes) = match custody.how {
                // Neither a send nor another copy explains why one record is read twice.
                Handling::Sent if is_same_record => return None,
                Handling::Fetched(record) | Handling::SetBack(record) | Handling::StartedAgain(record)
                    if is_same_record && record != self.record =>
                {
                    return None;
                }
                Handling::Sent => (custody.from + SEND_TIMEOUT, &[Cause::Network, Cause::Outage][..]),
                Handling::Fetched(record) => {
                    (brokers.log[record].committed_at.unwrap_or(self.at), of_consumer)
                }
                // Brokers cannot store an offset only if there is none, so the members of a new group race.
                Handling::StartedAgain(_) if self.owner != earlier.owner && custody.from >= earlier.at => {
                    return Some(Cause::NewGroup);
                }
                Handling::SetBack(_) | Handling::StartedAgain(_) => (custody.from, of_consumer),
            };
            // An incident that ended before the record's earlier delivery cannot have caused this redelivery.
            let since = if is_same_record { custody.from.max(earlier.at) } else { custody.from };
            let incident =
                incidents.at(&place, since).rfind(|it| it.from <= until && causes.contains(&it.cause))?;
            Some(incident.cause)
        };
        let is_before_rewind = |custody: &Custody| {
            let Handling::Fetched(record) = custody.how else { return false };
            first_fetch_of_late_start(record, brokers).is_some_and(|rewind| {
                custody.from < rewind && (!is_same_record || (record == self.record && earlier.at <= rewind))
            })
        };
        let custodies = brokers.custodies.of(brokers.log[self.record].message);
        let cause = custodies.iter().find_map(cause_in);
        cause.or_else(|| custodies.iter().any(is_before_rewind).then_some(Cause::NewGroup))
    }

    fn possible_causes(&self, earlier: &Self, place: &Place, incidents: &Incidents) -> &'static [Cause] {
        use Cause::{Crash, Database, Network, Operator, OrphanedLock, Outage, SlowHandler};
        if self.owner.is_none() {
            // A POP consumer keeps a slow handler's message invisible, unless a shutdown cancels that
            // handler.
            let has_shut_down = incidents
                .at(place, earlier.at)
                .any(|it| it.cause == Cause::Deployment && it.from >= earlier.at);
            if has_shut_down && !earlier.is_finished {
                &[Operator, Crash, Network, Outage, SlowHandler, Database]
            } else {
                &[Operator, Crash, Network, Outage]
            }
        } else if self.record == earlier.record && self.owner == earlier.owner {
            // The consumer knows its own position even if its commits are lost.
            &[Operator]
        } else {
            &[Operator, Crash, Network, OrphanedLock, Outage, SlowHandler, Database]
        }
    }
}

/// When a consumer first fetched a record before `record` that only a late start offset gave to the group.
/// The queue's owner cannot tell such an offset from a reset, so it goes back.
fn first_fetch_of_late_start(record: usize, brokers: &Brokers) -> Option<Instant> {
    let queue = &brokers.log[record].queue;
    (0..record).filter(|&before| brokers.log[before].queue == *queue).find_map(|before| {
        let custodies = brokers.custodies.of(brokers.log[before].message);
        let first = |how| custodies.iter().find(|it| it.how == how).map(|it| it.from);
        let stored = first(Handling::StartedAgain(before))?;
        first(Handling::Fetched(before)).filter(|&fetched| fetched >= stored)
    })
}

/// The default handler timeout of pull and group consumers.
pub(crate) const PROCESS_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// A producer's default timeout. For this long after a message is stored, a fault can still lose the
/// response.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
