//! Which brokers accept a topic's messages without keys.
//!
//! For a compacted topic, a broker refuses such a message only if it comes alone. Within a batch it confirms
//! the message, but never delivers it. So these messages share a request only once the broker has stored a
//! single one, or has said that the topic is not compacted. That question needs a permission and a path past
//! the proxy, so it only serves to shorten the wait for a slow single message.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_transport::{CallOptions, Certainty, RequestDeadline};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::topic_table::TopicTable;
use crate::{
    address::broker::BrokerAddress,
    cluster::{requests::optional::may_stay_unanswered, routes::Routes, time_limit::MAX_SILENCE},
    core::ClientCore,
    error::operation::OperationError,
    message::{Message, queue::MessageQueue},
    protocol::{admin::topic_config::GetTopicConfig, operation},
};

/// For each topic, what is known of its brokers. Clones share that knowledge.
#[derive(Clone)]
pub(crate) struct KeylessTopics {
    topics: watch::Sender<Topics>,
    /// A topic counts as in use while its route is cached.
    routes: Routes,
}

type Topics = TopicTable<BTreeMap<Arc<str>, Knowledge>, MIN_TOPICS>;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Knowledge {
    #[default]
    NotAsked,
    /// The question is in flight, or has had no clear answer.
    Asked,
    Compacted,
    Accepts,
}

impl KeylessTopics {
    pub(crate) fn new(routes: Routes) -> Self {
        Self { topics: watch::Sender::default(), routes }
    }

    pub(crate) fn is_accepted(&self, topic: &str, broker: &str) -> bool {
        accepts(&self.topics.borrow(), topic, broker)
    }

    /// Whether a broker accepts the messages of `topic`, and none has said that it is compacted.
    pub(crate) fn is_accepted_anywhere(&self, topic: &str) -> bool {
        let topics = self.topics.borrow();
        let has =
            |state| topics.by_name.get(topic).is_some_and(|brokers| brokers.values().any(|it| *it == state));
        has(Knowledge::Accepts) && !has(Knowledge::Compacted)
    }

    /// Records that `message` was sent alone, and stored in `queue`.
    pub(crate) fn record(&self, message: &Message, queue: &MessageQueue) {
        if is_keyless(message) && !self.is_accepted(queue.topic(), queue.broker()) {
            self.set(queue.topic(), queue.shared_broker(), Knowledge::Accepts);
        }
    }

    /// Waits until the broker of `queue` accepts the topic's messages. After each `pause`, asks the brokers
    /// that no question has reached yet. If that broker has not answered one pause later, it is enough that
    /// the messages [are accepted anywhere](Self::is_accepted_anywhere). Cancel safe: the questions go on.
    pub(crate) async fn until_accepted(&self, client: &ClientCore, queue: &MessageQueue, pause: Duration) {
        let topic = queue.topic();
        sleep(pause).await;
        let mut changes = self.topics.subscribe();
        loop {
            client.routes.brokers(topic).into_iter().for_each(|broker| self.ask(client, topic, broker));
            let accepted = changes.wait_for(|topics| accepts(topics, topic, queue.broker()));
            let is_accepted = timeout(pause, accepted).await.is_ok();
            if is_accepted || self.is_accepted_anywhere(topic) {
                return;
            }
        }
    }

    /// Asks `broker` for the settings of `topic` in a task, unless it has been asked before.
    fn ask(&self, client: &ClientCore, topic: &str, broker: BrokerAddress) {
        if self.set(topic, &broker.name, Knowledge::Asked) != Knowledge::NotAsked {
            return;
        }
        let (this, transport, topic) = (self.clone(), client.transport.clone(), topic.to_owned());
        let qualified = client.routes.namespace().qualify(&topic).into_owned();
        client.tasks.spawn(async move {
            let request = GetTopicConfig { topic: &qualified };
            let options = may_stay_unanswered(CallOptions::from(RequestDeadline::after(MAX_SILENCE)));
            let known = match operation::call(&transport, &broker.peer, &request, Bytes::new(), options).await
            {
                Ok(Ok(Some(settings))) if settings.is_compacted() => Knowledge::Compacted,
                Ok(Ok(Some(_))) => Knowledge::Accepts,
                // A version that is too old for the request has no compaction either.
                Err(OperationError::Unsupported(_)) => Knowledge::Accepts,
                Err(OperationError::Transport(error)) if error.certainty() != Certainty::Unknown => {
                    Knowledge::NotAsked
                }
                _ => Knowledge::Asked,
            };
            this.set(&topic, &broker.name, known);
        });
    }

    /// Returns the earlier state. An answer is replaced only by [`Knowledge::Accepts`], which wakes waiters.
    fn set(&self, topic: &str, broker: &Arc<str>, new: Knowledge) -> Knowledge {
        let mut old = Knowledge::NotAsked;
        self.topics.send_if_modified(|topics| {
            let brokers = match topics.by_name.get_mut(topic) {
                Some(brokers) => brokers,
                None => topics.add(topic, |topic, _| self.routes.cached_whole(topic).is_some()),
            };
            let known = brokers.entry(Arc::clone(broker)).or_default();
            old = *known;
            if new == Knowledge::Accepts || matches!(old, Knowledge::NotAsked | Knowledge::Asked) {
                *known = new;
            }
            new == Knowledge::Accepts
        });
        old
    }
}

fn accepts(topics: &Topics, topic: &str, broker: &str) -> bool {
    topics.by_name.get(topic).and_then(|brokers| brokers.get(broker)) == Some(&Knowledge::Accepts)
}

/// Whether a compacted topic would not deliver `message`. A sharding key does not count.
pub(crate) fn is_keyless(message: &Message) -> bool {
    message.keys().iter().all(|key| key.trim().is_empty())
}

/// A producer with this many topics forgets none, however rarely it uses them. A forgotten topic costs one
/// more round trip, and a remembered one about 300 bytes.
const MIN_TOPICS: usize = 256;
