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

impl ConsumerStatus {
    /// The errors of the route and of the brokers.
    pub fn errors(&self) -> impl Iterator<Item = ReceiveError> {
        let route = self.route_error.clone().map(ReceiveError::Route);
        route.into_iter().chain(self.brokers.iter().filter_map(|broker| broker.error.clone()))
    }
}
