//! Whether a consumer can ask for messages.

use std::{sync::Arc, time::Duration};

use crate::{cluster::routes::RouteError, consumer::error::ReceiveError, observe::load::ConsumerLoad};

/// The state of a consumer, and what it knows about its name servers and brokers. It tells a topic without messages from one that cannot be read.
///
/// The state of the peers follows the requests for messages. So it is empty before the first one, and does not change while the buffer is full. A silent
/// broker is noticed 10 s after the poll time, and silent name servers within 45 s.
///
/// A name server that has just restarted knows only some brokers. The status and the consumer's `start` cover
/// those, and the consumer finds the others later.
///
/// # Examples
///
/// ```no_run
/// # fn doc(consumer: rocketmq_client::PopConsumer) {
/// let status = consumer.status();
/// println!("ready: {}", status.is_ready());
/// for error in status.errors() {
///     println!("messages may be waiting: {error}");
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsumerStatus {
    /// How far the consumer is in its life.
    pub state: ConsumerState,
    /// Whether the consumer has found the brokers of its topic.
    pub has_route: bool,
    /// Why the last lookup of the route has failed. The consumer continues with the brokers that it knows.
    pub route_error: Option<RouteError>,
    /// The brokers, ordered by name. Those with only paused queues are left out. So is one that the route has lacked for a minute, unless
    /// [`PullConsumerBuilder::queues`](crate::PullConsumerBuilder::queues) names it.
    pub brokers: Vec<BrokerStatus>,
    /// What has limited the consumer lately.
    pub load: ConsumerLoad,
}

/// How far a consumer is in its life. It never goes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ConsumerState {
    /// It was built, and neither started nor asked for a message.
    NotStarted,
    /// It is looking for its brokers, its group, or the position of a queue.
    Starting,
    /// It has got as far as [`start`](crate::MessageConsumer::start) waits for. It stays in this state during outages and pauses.
    Running,
    /// It was closed or shut down, and requests no more messages.
    Closed,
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
    /// Whether the consumer is [running](ConsumerState::Running), and not all of its brokers are failing. It is meant for a readiness probe.
    ///
    /// A consumer that is ready may still have [`errors`](Self::errors), for which some messages wait.
    #[must_use]
    #[doc(alias("health", "is_healthy", "readiness"))]
    pub fn is_ready(&self) -> bool {
        let is_failing = !self.brokers.is_empty() && self.brokers.iter().all(|broker| broker.error.is_some());
        self.state == ConsumerState::Running && !is_failing
    }

    /// The errors of the route and of the brokers.
    pub fn errors(&self) -> impl Iterator<Item = ReceiveError> {
        let route = self.route_error.clone().map(ReceiveError::Route);
        route.into_iter().chain(self.brokers.iter().filter_map(|broker| broker.error.clone()))
    }
}
