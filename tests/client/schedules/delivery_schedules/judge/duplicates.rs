//! Each duplicate needs a cause. A delivery is a duplicate unless the one before it has failed.
//!
//! | the message comes again | causes |
//! |---|---|
//! | to a consumer that has kept its queue | an operator, or the timeout of the handler. Outages and lost requests explain nothing. |
//! | to the next owner of its queue | also a crash, a fault, or a handler that was too slow for the hand-over, between the two deliveries |
//! | as another record, or by POP | the same, since the message was sent. Slow handlers explain nothing with POP. |

use std::time::Duration;

use tokio::time::Instant;

use super::incidents::{Cause, Incidents};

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
    /// Why this delivery may repeat an `earlier` one of a message that was `sent` at that time.
    pub(super) fn cause(&self, earlier: &Self, sent: Instant, incidents: &Incidents) -> Option<Cause> {
        if self.owner.is_none() {
            return incidents
                .find(sent, |it| !matches!(it, Cause::Deployment | Cause::SlowHandler | Cause::Database));
        }
        if !earlier.is_finished && self.at - earlier.at >= PROCESS_TIMEOUT {
            return Some(Cause::Bound);
        }
        match (self.record == earlier.record, self.owner == earlier.owner) {
            (true, true) => incidents.find(earlier.at, |cause| cause == Cause::Operator),
            (true, false) => incidents.find(earlier.at, |cause| cause != Cause::Deployment),
            (false, _) => incidents.find(sent, |cause| cause != Cause::Deployment),
        }
    }
}

/// The default of the consumers that pull.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(15 * 60);
