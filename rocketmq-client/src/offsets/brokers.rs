//! Finding the broker for each queue of an offset call.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::{StreamExt, stream::FuturesUnordered};
use rocketmq_transport::Peer;

use super::{
    error::OffsetError,
    order::{BrokerQueues, check},
    read::QueueOutcome,
};
use crate::{
    cluster::{routes::Routes, time_limit::TimeLimit},
    message::{queue::MessageQueue, validate},
    protocol::route::{BrokerData, TopicRoute},
};

/// The servers that a call may ask besides the masters in the routes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Servers {
    /// A replica for each broker without a master.
    pub(super) replicas: bool,
    /// The last master of a broker that has left the route.
    pub(super) unlisted: bool,
}

impl Servers {
    fn unlisted_master(self, routes: &Routes, queue: &MessageQueue) -> Option<Peer> {
        if self.unlisted { routes.unlisted_master(queue.topic(), queue.broker()) } else { None }
    }
}

/// The queues of one topic, by their index.
struct TopicQueues {
    topic: Arc<str>,
    indexes: Vec<usize>,
    queues: Vec<MessageQueue>,
}

/// Groups the `queues` that have no outcome yet by broker, looking up all routes concurrently. A queue
/// without a broker gets an error in `outcomes`.
pub(super) async fn find_brokers(
    routes: &Routes,
    queues: &[MessageQueue],
    servers: Servers,
    limit: TimeLimit,
    outcomes: &mut [Option<QueueOutcome>],
) -> Vec<BrokerQueues> {
    let look_up = |of_topic: TopicQueues| of_topic.look_up(routes, servers, limit);
    let mut lookups: FuturesUnordered<_> = by_topic(queues, outcomes).into_iter().map(look_up).collect();
    let mut brokers: BTreeMap<Peer, BrokerQueues> = BTreeMap::new();
    while let Some((TopicQueues { topic, indexes, .. }, route)) = lookups.next().await {
        let masters: BTreeMap<_, _> =
            routes.brokers(&topic).into_iter().map(|broker| (broker.name, broker.peer)).collect();
        let server = |broker: &str| match masters.get(broker) {
            None if servers.replicas => {
                routes.reader(&topic, broker, BrokerData::MASTER).map(|(_, peer)| peer)
            }
            master => master.cloned(),
        };
        let is_static = route.as_ref().is_ok_and(|route| !route.topic_queue_mapping_by_broker.is_empty());
        for index in indexes {
            let peer = match &route {
                Ok(route) => check(route, &queues[index])
                    .and_then(|()| server(queues[index].broker()).ok_or(OffsetError::NoSuchBroker)),
                Err(error) => Err(error.clone()),
            };
            match peer.or_else(|error| servers.unlisted_master(routes, &queues[index]).ok_or(error)) {
                Ok(peer) => {
                    let broker = brokers.entry(peer.clone()).or_insert_with(|| BrokerQueues::new(peer));
                    broker.pending.push_back(index);
                    broker.has_static |= is_static;
                }
                Err(error) => outcomes[index] = Some(Err(error)),
            }
        }
    }
    brokers.into_values().collect()
}

/// Groups the queues that have no outcome yet by topic. A queue with an invalid topic gets an error in
/// `outcomes`.
fn by_topic(queues: &[MessageQueue], outcomes: &mut [Option<QueueOutcome>]) -> Vec<TopicQueues> {
    let mut topics: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, queue) in queues.iter().enumerate().filter(|(index, _)| outcomes[*index].is_none()) {
        topics.entry(queue.topic()).or_default().push(index);
    }
    let mut valid = Vec::new();
    for (topic, indexes) in topics {
        match validate::existing_topic(topic) {
            Ok(()) => {
                let queues = indexes.iter().map(|index| queues[*index].clone()).collect();
                valid.push(TopicQueues { topic: topic.into(), indexes, queues });
            }
            Err(error) => {
                let invalid = OffsetError::InvalidTopic(error);
                indexes.iter().for_each(|index| outcomes[*index] = Some(Err(invalid.clone())));
            }
        }
    }
    valid
}

impl TopicQueues {
    /// Looks up the route, refreshing it if the cached route lacks one of the queues.
    async fn look_up(
        self,
        routes: &Routes,
        servers: Servers,
        limit: TimeLimit,
    ) -> (Self, Result<Arc<TopicRoute>, OffsetError>) {
        let has_all = |route: &TopicRoute| {
            self.queues
                .iter()
                .all(|queue| check(route, queue).is_ok() || servers.unlisted_master(routes, queue).is_some())
        };
        let route = routes.whole(&self.topic, limit, &has_all).await;
        (self, route.map_err(OffsetError::from))
    }
}
