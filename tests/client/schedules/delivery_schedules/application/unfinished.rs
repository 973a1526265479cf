//! Tells the invariant checker when the application itself keeps a message unfinished. A hand-over then has
//! to redeliver that message and the ones after it.

use std::{collections::BTreeSet, time::Duration};

use super::{Handler, Taken};
use crate::{
    schedules::delivery_schedules::{
        judge::{Cause, Place},
        schedule::Kind,
    },
    support::network::lock,
};

impl Handler {
    pub(super) fn record_failure(&self, batch: &[Taken]) {
        for taken in batch {
            lock(&self.application.failing).insert((self.process, taken.record));
        }
        match self.group.kind {
            // These consumers retry the message in place while later messages overtake it. A closed pull
            // consumer does not wait for the retry.
            Kind::Pull | Kind::Broadcast => self.report_unfinished(batch, RETRY_PAUSE),
            Kind::KeyOrderedGroup => self.holds(batch, RETRY_PAUSE),
            Kind::Group if self.has_no_safe_retry() => self.holds(batch, UNSENT_RETRY_PAUSE),
            Kind::Group | Kind::OrderedGroup | Kind::Pop | Kind::OrderedPop => {}
        }
    }

    /// Whether a queue lock would divert a failed message's copy to the dead-letter queue, and the broker
    /// also refuses the check that a send-back needs.
    fn has_no_safe_retry(&self) -> bool {
        let (brokers, group) = (self.application.cluster.brokers(), self.group.name);
        !brokers.shows_records
            && brokers.locks.keys().any(|(_, queue)| brokers.lock_holder(group, queue).is_some())
    }

    pub(super) fn record_success(&self, batch: &[Taken]) {
        let mut failing = lock(&self.application.failing);
        for taken in batch {
            failing.remove(&(self.process, taken.record));
        }
        if !self.group.kind.is_alone() {
            return;
        }
        // A closed consumer no longer retries a failed message, which then keeps the committed offset below
        // later messages that have finished.
        let queue_of = |record: usize| self.application.cluster.brokers().log[record].queue.clone();
        let overtakes = |taken: &&Taken| {
            let mut earlier = failing.range((self.process, 0)..(self.process, taken.record));
            earlier.any(|(_, record)| queue_of(*record) == queue_of(taken.record))
        };
        self.report_unfinished(&Vec::from_iter(batch.iter().filter(overtakes).copied()), Duration::ZERO);
    }

    /// Reports that the messages of `batch` stay unfinished for `time`, if that could outlast a hand-over's
    /// wait.
    pub(super) fn holds(&self, batch: &[Taken], time: Duration) {
        if time >= self.handover_timeout / 2 {
            self.report_unfinished(batch, time);
        }
    }

    fn report_unfinished(&self, batch: &[Taken], time: Duration) {
        let brokers = self.application.cluster.brokers();
        for queue in BTreeSet::from_iter(batch.iter().map(|it| &brokers.log[it.record].queue)) {
            let place = Place::queue(queue).in_process(self.process);
            self.application.judge().incidents.add(Cause::SlowHandler, place, time);
        }
    }
}

/// The default delay before a failed message is retried in place.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The retry delay for a failed message that could not be sent to the retry topic.
const UNSENT_RETRY_PAUSE: Duration = Duration::from_secs(5);
