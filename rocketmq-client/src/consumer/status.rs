//! Whether a consumer can ask for messages.

use std::{sync::Arc, time::Duration};

use super::error::ReceiveError;
use crate::cluster::routes::RouteError;

/// What a consumer knows about its name servers and brokers. It tells a topic without messages from one that cannot be read.
///
/// The status follows the requests for messages. So it is empty before the first one, and does not change while the buffer is full. A silent
/// broker is noticed 10 s after the poll time, and silent name servers within 45 s.
///
/// # Examples
///
/// ```no_run
/// # fn doc(consumer: rocketmq_client::Consumer) {
/// for error in consumer.status().errors() {
///     println!("messages may be waiting: {error}");
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsumerStatus {
    /// Whether the consumer has found the brokers of its topic.
    pub has_route: bool,
    /// Why the last lookup of the route has failed. The consumer continues with the brokers that it knows.
    pub route_error: Option<RouteError>,
    /// The brokers, ordered by name. Those with only paused queues are left out. So is one that the route has lacked for a minute, unless
    /// [`PullConsumerBuilder::queues`](crate::PullConsumerBuilder::queues) names it.
    pub brokers: Vec<BrokerStatus>,
}

/// A broker in a [`ConsumerStatus`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BrokerStatus {
    /// The name of the broker.
    pub name: Arc<str>,
    /// The time since it has delivered messages or responded that it has none, for the queue where that is longest ago. `None` until it has
    /// done so for each queue.
    pub since_response: Option<Duration>,
    /// Why one of its queues cannot be read at the moment.
    pub error: Option<ReceiveError>,
}

impl BrokerStatus {
    /// Adds the state of other queues at the same broker.
    pub(super) fn merge(&mut self, since_response: Option<Duration>, error: Option<&ReceiveError>) {
        self.since_response = self.since_response.zip(since_response).map(|(one, other)| one.max(other));
        self.error = self.error.take().or_else(|| error.cloned());
    }
}

impl ConsumerStatus {
    /// Adds the status of another topic.
    pub(super) fn merge(mut self, other: Self) -> Self {
        self.has_route &= other.has_route;
        self.route_error = self.route_error.or(other.route_error);
        for broker in other.brokers {
            match self.brokers.binary_search_by(|known| known.name.cmp(&broker.name)) {
                Ok(index) => self.brokers[index].merge(broker.since_response, broker.error.as_ref()),
                Err(index) => self.brokers.insert(index, broker),
            }
        }
        self
    }

    /// The errors of the route and of the brokers.
    pub fn errors(&self) -> impl Iterator<Item = ReceiveError> {
        let route = self.route_error.clone().map(ReceiveError::Route);
        route.into_iter().chain(self.brokers.iter().filter_map(|broker| broker.error.clone()))
    }
}
