//! The subscriptions of a client's consumers.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::SystemTime,
};

use tokio::sync::{Notify, watch};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::member_lists::MemberLists;
use crate::{
    error::build::BuildError,
    message::{namespace::Namespace, queue::MessageQueue},
    observe::load::SharedLoad,
    protocol::{
        admin::{read_settings::ReadSettings, running_info::RunningInfo},
        heartbeat::{ConsumerData, SubscriptionData, filter_meaning},
        offsets::reset_offset::{OffsetReset, ResetOffsets},
    },
    runtime::{
        sync::{Mutex, MutexGuard},
        system::wall_clock,
    },
};

/// The messages that a consumer receives. Heartbeats register it with the brokers.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) group: Arc<str>,
    pub(super) topic: Arc<str>,
    /// The filter: tags separated by `||`, or `*` for every message.
    expression: String,
    /// The language of the filter.
    expression_type: &'static str,
    sharing: Sharing,
    /// Whether the consumer was closed. `Relaxed`, because it guards no other memory.
    is_closed: AtomicBool,
    /// The heartbeats in flight that register the consumer's group.
    heartbeats: TaskTracker,
    /// Offset resets that the consumer has not picked up yet.
    resets: Mutex<BTreeMap<MessageQueue, OffsetReset>>,
    was_reset: Notify,
    created: SystemTime,
    load: OnceLock<SharedLoad>,
    /// What the other members are told about the consumer. `None` if it does not affect them.
    read_settings: Option<ReadSettings>,
    /// The members of the group, as the brokers of the topic have listed them.
    pub(crate) members: MemberLists,
}

/// How the consumers of a group divide the messages of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// Each consumer receives what it asks for.
    None,
    /// Each message is delivered to one of them.
    PerMessage,
    /// Like `PerMessage`, but a message is only delivered after the previous one in its queue is acked.
    InOrder,
}

impl Subscription {
    pub(crate) fn new(
        group: Arc<str>,
        topic: Arc<str>,
        (expression_type, expression): (&'static str, String),
        sharing: Sharing,
    ) -> Self {
        Self {
            group,
            topic,
            expression,
            expression_type,
            sharing,
            is_closed: AtomicBool::new(false),
            heartbeats: TaskTracker::new(),
            resets: Mutex::default(),
            was_reset: Notify::new(),
            created: wall_clock(),
            load: OnceLock::new(),
            read_settings: None,
            members: MemberLists::default(),
        }
    }

    pub(crate) fn with_read_settings(self, read_settings: Option<ReadSettings>) -> Self {
        Self { read_settings, ..self }
    }

    /// How the consumer reads, unless it is closed.
    fn read_settings(&self) -> Option<&ReadSettings> {
        self.read_settings.as_ref().filter(|_| !self.is_closed.load(Relaxed))
    }

    /// Makes `load` a part of the running info of the group.
    pub(crate) fn report_load(&self, load: &SharedLoad) {
        self.load.get_or_init(|| Arc::clone(load));
    }

    /// Marks the consumer as closed. It stays registered until it has shut down or is dropped, because it may
    /// still ack and commit.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Relaxed);
    }

    /// Waits until an operator resets offsets at a broker that leaves this to the consumers, and returns
    /// them. Cancel safe.
    pub(crate) async fn next_reset(&self) -> BTreeMap<MessageQueue, OffsetReset> {
        self.was_reset.notified().await;
        mem::take(&mut self.resets())
    }

    fn resets(&self) -> MutexGuard<'_, BTreeMap<MessageQueue, OffsetReset>> {
        self.resets.lock()
    }

    /// Whether two consumers share messages, but select them in different ways. Messages that one of them
    /// does not select would be lost for the other.
    fn contradicts(&self, other: &Self) -> bool {
        (&self.group, &self.topic) == (&other.group, &other.topic)
            && !self.is_closed.load(Relaxed)
            && ![self.sharing, other.sharing].contains(&Sharing::None)
            && (self.sharing, self.expression_type, &self.expression)
                != (other.sharing, other.expression_type, &other.expression)
    }
}

/// The subscriptions of a client. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subscriptions(Arc<watch::Sender<Vec<Arc<Subscription>>>>);

impl Subscriptions {
    /// Adds `subscription`, unless another one contradicts it.
    pub(crate) fn add(&self, subscription: Subscription) -> Result<Arc<Subscription>, BuildError> {
        let subscription = Arc::new(subscription);
        let is_added = self.0.send_if_modified(|list| {
            let is_valid = !list.iter().any(|known| known.contradicts(&subscription));
            if is_valid {
                list.push(subscription.clone());
            }
            is_valid
        });
        if is_added { Ok(subscription) } else { Err(BuildError::ConsumerGroupInUse) }
    }

    pub(crate) fn remove(&self, subscription: &Arc<Subscription>) {
        self.0.send_modify(|list| list.retain(|known| !Arc::ptr_eq(known, subscription)));
    }

    /// Removes `subscription`, and waits for the heartbeats in flight that register its group. Cancel safe.
    ///
    /// The process may end afterwards. A broker that handles a heartbeat after its connection has closed
    /// lists the client for 120 s, and the members of the group would assign queues to it.
    pub(crate) async fn leave(&self, subscription: &Arc<Subscription>) {
        self.remove(subscription);
        subscription.heartbeats.close();
        subscription.heartbeats.wait().await;
    }

    /// Returns the groups that have a subscription now. Those among `joined` cannot [leave](Self::leave)
    /// until the tokens are dropped.
    pub(super) fn begin_heartbeat(
        &self,
        joined: &BTreeSet<Arc<str>>,
    ) -> (BTreeSet<Arc<str>>, Vec<TaskTrackerToken>) {
        // The borrow locks the list, so no subscription is removed before it has its token.
        let list = self.0.borrow();
        let tokens = list.iter().filter(|it| joined.contains(&it.group)).map(|it| it.heartbeats.token());
        (list.iter().map(|it| Arc::clone(&it.group)).collect(), tokens.collect())
    }

    pub(crate) fn groups(&self) -> BTreeSet<Arc<str>> {
        self.0.borrow().iter().map(|subscription| subscription.group.clone()).collect()
    }

    pub(super) fn of_group(&self, group: &str) -> Vec<Arc<Subscription>> {
        self.0.borrow().iter().filter(|subscription| *subscription.group == *group).cloned().collect()
    }

    /// How the open consumers of `group` read.
    pub(crate) fn read_settings(&self, group: &str) -> Vec<ReadSettings> {
        self.of_group(group).iter().filter_map(|subscription| subscription.read_settings().cloned()).collect()
    }

    pub(crate) fn topics(&self) -> BTreeSet<Arc<str>> {
        self.0.borrow().iter().map(|subscription| subscription.topic.clone()).collect()
    }

    /// Whether an open, unordered POP consumer of `group` is certain to receive a message of `topic` with
    /// `tag`. Only brokers can evaluate SQL.
    pub(crate) fn pops(&self, group: &str, topic: &str, tag: Option<&str>, namespace: &Namespace) -> bool {
        self.0.borrow().iter().any(|it| {
            let (language, tags) = filter_meaning(it.expression_type, &it.expression);
            *it.group == *group
                && it.sharing == Sharing::PerMessage
                && !it.is_closed.load(Relaxed)
                && namespace.qualify(&it.topic) == namespace.qualify(topic)
                && language == "TAG"
                && (tags.is_empty() || tag.is_some_and(|tag| tags.contains(tag)))
        })
    }

    /// Passes new offsets on to the consumers of their group and topic.
    pub(crate) fn reset(&self, reset: &ResetOffsets, namespace: &Namespace) {
        let list = self.0.borrow().clone();
        for subscription in list.iter().filter(|it| namespace.qualify(&it.group) == reset.group) {
            subscription.resets().extend(reset.of_topic(&subscription.topic, namespace));
            subscription.was_reset.notify_one();
        }
    }

    /// Returns a receiver that is notified when a subscription is added or removed.
    pub(crate) fn changes(&self) -> watch::Receiver<Vec<Arc<Subscription>>> {
        self.0.subscribe()
    }

    /// The running info that admin tools get for `group`, whose name includes the namespace. `None` if the
    /// client has no consumer in it.
    pub(crate) fn running_info(&self, group: &str, namespace: &Namespace) -> Option<RunningInfo> {
        let registered = self.consumer_data(namespace).into_values().find(|data| data.group_name == group)?;
        let mut consumers = self.0.borrow().clone();
        consumers.retain(|it| namespace.qualify(&it.group) == group);
        let mut info = RunningInfo::new(registered, consumers.first()?.created);
        ReadSettings::report(consumers.iter().filter_map(|it| it.read_settings()), &mut info);
        let loads = Vec::from_iter(
            consumers.iter().filter_map(|it| Some((&it.topic, it.load.get()?.lock().clone()))),
        );
        for (topic, load) in &loads {
            info.status_table.insert(namespace.qualify(topic).into_owned(), load.rates());
        }
        // The broker sees these consumers as one member, so report the worst load.
        let loads = loads.iter().map(|(_, load)| load);
        loads.max_by_key(|load| (load.is_falling_behind, load.bottleneck.is_cause()))?.add_to(&mut info);
        Some(info)
    }

    /// The heartbeat entry for each group. The last subscription to a topic wins.
    pub(crate) fn consumer_data(&self, namespace: &Namespace) -> BTreeMap<Arc<str>, ConsumerData> {
        let list = self.0.borrow();
        let mut groups: BTreeMap<&Arc<str>, BTreeMap<&str, SubscriptionData>> = BTreeMap::new();
        for subscription in &*list {
            let Subscription { group, topic, expression, expression_type, .. } = &**subscription;
            let data =
                SubscriptionData::new(namespace.qualify(topic).into_owned(), expression_type, expression);
            groups.entry(group).or_default().insert(topic, data);
        }
        let data = |(group, topics): (&Arc<str>, BTreeMap<_, SubscriptionData>)| {
            let data =
                ConsumerData::new(namespace.qualify(group).into_owned(), topics.into_values().collect());
            (Arc::clone(group), data)
        };
        groups.into_iter().map(data).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subscription(group: &str, topic: &str, expression: &str) -> Subscription {
        Subscription::new(group.into(), topic.into(), ("TAG", expression.into()), Sharing::None)
    }

    #[test]
    fn a_group_ends_with_its_last_subscription() {
        let subscriptions = Subscriptions::default();
        let [first, second] =
            ["T", "U"].map(|topic| subscriptions.add(subscription("g", topic, "*")).unwrap());
        subscriptions.remove(&first);
        assert_eq!(subscriptions.groups(), BTreeSet::from_iter(["g".into()]));
        subscriptions.remove(&second);
        assert!(subscriptions.groups().is_empty());
    }

    #[test]
    fn a_heartbeat_has_one_subscription_per_group_and_topic() {
        let subscriptions = Subscriptions::default();
        for (group, topic, expression) in [("g", "T", "a"), ("h", "T", "*"), ("g", "U", "*"), ("g", "T", "b")]
        {
            subscriptions.add(subscription(group, topic, expression)).unwrap();
        }
        let data = Vec::from_iter(subscriptions.consumer_data(&Namespace::default()).into_values());
        let filters = |data: &ConsumerData| -> Vec<_> {
            data.subscription_data_set.iter().map(|it| (it.topic.clone(), it.sub_string.clone())).collect()
        };
        let expected = |topic: &str, filter: &str| (topic.to_owned(), filter.to_owned());
        assert_eq!(data.iter().map(|data| &*data.group_name).collect::<Vec<_>>(), ["g", "h"]);
        assert_eq!(filters(&data[0]), [expected("T", "b"), expected("U", "*")]);
        assert_eq!(filters(&data[1]), [expected("T", "*")]);
    }
}
