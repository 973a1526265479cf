//! What has to be registered at each broker, and why.
//!
//! As in the Java client, a broker that has to know the client gets all of its groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use rocketmq_transport::Peer;

use super::{kept_topics::Purpose, members::ClientMembers, subscriptions::Subscriptions};
use crate::{cluster::routes::Routes, protocol::heartbeat::ConsumerData};

/// A group of a client. A producer group and a consumer group can have the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ClientGroup {
    Producer(Arc<str>),
    Consumer(Arc<str>),
    /// The producer group that exists only so that the broker keeps a connection for replies.
    Replies,
}

/// The groups of a client, by their names without the namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ClientGroups {
    pub(super) producers: BTreeSet<Arc<str>>,
    pub(super) consumers: BTreeMap<Arc<str>, ConsumerData>,
}

/// The registration that one broker should have. The default is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Desired {
    pub(super) groups: Arc<ClientGroups>,
    /// Whether a consumer reads from the broker, and so needs its notifications.
    pub(super) is_read: bool,
    /// The producer groups that the broker may ask about transactions, each with the topics.
    pub(super) checked: BTreeSet<(Arc<str>, Arc<str>)>,
    /// Whether the broker may have to pass a reply on.
    pub(super) passes_replies: bool,
}

impl Desired {
    /// The registrations that a client with these producers and subscriptions needs. A broker that only gets
    /// sends is included while one of its topics is in use.
    pub(super) fn at_brokers(
        members: &ClientMembers,
        subscriptions: &Subscriptions,
        routes: &Routes,
    ) -> BTreeMap<Peer, Self> {
        let members = members.list();
        let producers = members.iter().map(|member| Arc::clone(member.group())).collect();
        let groups = ClientGroups { producers, consumers: subscriptions.consumer_data(routes.namespace()) };
        let for_sends = Self { groups: Arc::new(groups), ..Self::default() };
        let mut brokers =
            BTreeMap::from_iter(routes.masters().into_iter().map(|peer| (peer, for_sends.clone())));
        // A broker that is closed for writing still has messages and transactions.
        let mut at_masters = |topic: &str, change: &dyn Fn(&mut Self)| {
            for broker in routes.brokers(topic) {
                change(brokers.entry(broker.peer).or_insert_with(|| for_sends.clone()));
            }
        };
        for topic in subscriptions.topics() {
            at_masters(&topic, &|desired| desired.is_read = true);
        }
        for member in &members {
            let topics = member.topics().list();
            for (topic, purpose) in topics {
                at_masters(&topic, &|desired| match purpose {
                    Purpose::Checks => _ = desired.checked.insert((member.group().clone(), topic.clone())),
                    Purpose::Replies => desired.passes_replies = true,
                });
            }
        }
        brokers
    }

    /// This registration, without the consumer groups that `groups` lacks.
    pub(super) fn with_consumers_among(&self, groups: &BTreeSet<Arc<str>>) -> Self {
        let mut narrowed = self.clone();
        Arc::make_mut(&mut narrowed.groups).consumers.retain(|group, _| groups.contains(group));
        narrowed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.groups.producers.is_empty() && self.groups.consumers.is_empty()
    }

    /// Whether the broker may have something to tell the client. A registration for sends alone can wait for
    /// the next regular heartbeat.
    pub(super) fn is_urgent(&self) -> bool {
        self.is_read || self.passes_replies || !self.checked.is_empty()
    }

    pub(super) fn group_set(&self) -> BTreeSet<ClientGroup> {
        let producers = self.groups.producers.iter().cloned().map(ClientGroup::Producer);
        let consumers = self.groups.consumers.keys().cloned().map(ClientGroup::Consumer);
        producers.chain(consumers).chain(self.passes_replies.then_some(ClientGroup::Replies)).collect()
    }

    /// Whether a heartbeat for this registration has told the broker everything that `other` needs.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let has_consumer = |(group, data)| self.groups.consumers.get(group) == Some(data);
        self.groups.producers.is_superset(&other.groups.producers)
            && other.groups.consumers.iter().all(has_consumer)
            && self.checked.is_superset(&other.checked)
            && self.passes_replies >= other.passes_replies
    }
}
