//! The messages at brokers that have left the route.
//!
//! Name servers forget a dead broker, and its queues then vanish from all lag figures. Only the consumer that
//! was reading them knows their backlog.

use std::collections::BTreeMap;

use crate::{message::queue::MessageQueue, observe::load::MissingBroker};

/// The unfinished messages of each queue, as last known.
#[derive(Debug, Default)]
pub(super) struct KnownBacklogs(BTreeMap<MessageQueue, u64>);

/// Whether a consumer can learn more about a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BrokerState {
    Serving,
    Failing,
    /// The broker is not in the route.
    Missing,
}

impl KnownBacklogs {
    /// Records the backlogs of the queues being read, and returns the missing brokers that have a backlog.
    pub(super) fn update(
        &mut self,
        observed: &[(MessageQueue, u64)],
        state_of: impl Fn(&MessageQueue) -> BrokerState,
    ) -> Vec<MissingBroker> {
        // At a serving broker, a queue that is no longer read has another owner. At a failing one, it may
        // only have lost its lock: name servers take two minutes to give up a silent broker.
        self.0.retain(|queue, _| state_of(queue) != BrokerState::Serving);
        for (queue, messages) in observed {
            match messages {
                0 => self.0.remove(queue),
                _ => self.0.insert(queue.clone(), *messages),
            };
        }
        let mut missing = BTreeMap::<_, u64>::new();
        for (queue, messages) in self.0.iter().filter(|(queue, _)| state_of(queue) == BrokerState::Missing) {
            let lag = missing.entry((queue.topic(), queue.broker())).or_default();
            *lag = lag.saturating_add(*messages);
        }
        let brokers = missing.into_iter();
        brokers
            .map(|((topic, name), lag)| MissingBroker { topic: topic.into(), name: name.into(), lag })
            .collect()
    }
}
