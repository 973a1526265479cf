//! Each duplicate needs a cause. A delivery is a duplicate unless the one before it has failed.
//!
//! An incident is a cause only if it has met the message: it was at a process that had the message, or at the message's broker or queue, and it
//! began before the send was over or the record was committed. The model of the brokers has that evidence, as each message's [`Custody`].
//!
//! | the message comes again | causes |
//! |---|---|
//! | to a consumer that has kept its queue | an operator, or the timeout of the handler |
//! | by POP | an operator, a crash, the network or an outage; its own handler, if that was too slow for a shutdown |
//! | to the next owner of its queue, or as another record | also handlers that were too slow for a hand-over, or an orphaned lock |
//!
//! A deployment or a refused send is never a cause.

use std::time::Duration;

use tokio::time::Instant;

use super::incidents::{Cause, Incidents, Place};
use crate::support::group_brokers::{Brokers, Custody, Handling};

/// A call of a handler with one message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    pub(crate) record: usize,
    /// The number of the process, and how often it has taken the queue. `None` if queues have no owners.
    pub(crate) owner: Option<(usize, usize)>,
    pub(crate) at: Instant,
    pub(crate) is_finished: bool,
}

impl Delivery {
    /// Why this delivery may repeat an `earlier` one.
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
                Handling::Fetched(record) | Handling::SetBack(record)
                    if is_same_record && record != self.record =>
                {
                    return None;
                }
                Handling::Sent => (custody.from + SEND_TIMEOUT, &[Cause::Network, Cause::Outage][..]),
                Handling::Fetched(record) => {
                    (brokers.log[record].committed_at.unwrap_or(self.at), of_consumer)
                }
                Handling::SetBack(_) => (custody.from, of_consumer),
            };
            // What was over before the earlier delivery of a record cannot have caused this one.
            let since = if is_same_record { custody.from.max(earlier.at) } else { custody.from };
            let incident =
                incidents.at(&place, since).rfind(|it| it.from <= until && causes.contains(&it.cause))?;
            Some(incident.cause)
        };
        brokers.custodies.of(brokers.log[self.record].message).iter().find_map(cause_in)
    }

    fn possible_causes(&self, earlier: &Self, place: &Place, incidents: &Incidents) -> &'static [Cause] {
        use Cause::{Crash, Database, Network, Operator, OrphanedLock, Outage, SlowHandler};
        if self.owner.is_none() {
            // A POP consumer keeps the message of a slow handler invisible, until a shutdown stops that handler.
            let has_shut_down = incidents
                .at(place, earlier.at)
                .any(|it| it.cause == Cause::Deployment && it.from >= earlier.at);
            if has_shut_down && !earlier.is_finished {
                &[Operator, Crash, Network, Outage, SlowHandler, Database]
            } else {
                &[Operator, Crash, Network, Outage]
            }
        } else if self.record == earlier.record && self.owner == earlier.owner {
            // The consumer knows its own position, whatever becomes of its commits.
            &[Operator]
        } else {
            &[Operator, Crash, Network, OrphanedLock, Outage, SlowHandler, Database]
        }
    }
}

/// The default of the consumers that pull.
pub(crate) const PROCESS_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The default of a producer. The response to a stored send can be lost for this long.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
