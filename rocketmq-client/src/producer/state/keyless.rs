//! Which brokers accept a topic's messages without keys.
//!
//! For a compacted topic, a broker refuses such a message only if it comes alone. Within a batch it confirms
//! the message, but never delivers it. So these messages share a request only once the broker has stored a
//! single one, or has said that the topic is not compacted. That question needs a permission and a path past
//! the proxy, so it only serves to shorten the wait for a slow single message.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use rocketmq_transport::Peer;
use tokio::sync::OnceCell;

use crate::{
    cluster::requests::optional::{is_unanswered, optional_call},
    core::ClientCore,
    error::operation::OperationError,
    message::{Message, queue::MessageQueue},
    protocol::{admin::topic_config::GetTopicConfig, operation},
    runtime::sync::Mutex,
};

/// For each topic, what is known of its brokers.
#[derive(Default)]
pub(crate) struct KeylessTopics(Mutex<BTreeMap<Arc<str>, BTreeMap<Arc<str>, Knowledge>>>);

#[derive(Default)]
struct Knowledge {
    is_accepted: bool,
    /// Set when the broker has answered, refused or ignored the question for the topic's settings.
    question: Arc<OnceCell<()>>,
}

impl KeylessTopics {
    pub(crate) fn is_accepted(&self, topic: &str, broker: &str) -> bool {
        self.0.lock().get(topic).and_then(|brokers| brokers.get(broker)).is_some_and(|it| it.is_accepted)
    }

    pub(crate) fn is_accepted_anywhere(&self, topic: &str) -> bool {
        self.0.lock().get(topic).is_some_and(|brokers| brokers.values().any(|it| it.is_accepted))
    }

    /// Records that `message` was sent alone, and stored in `queue`.
    pub(crate) fn record(&self, message: &Message, queue: &MessageQueue) {
        if is_keyless(message) && !self.is_accepted(queue.topic(), queue.broker()) {
            self.update(queue.topic(), queue.shared_broker(), |known| known.is_accepted = true);
        }
    }

    /// Whether a broker says that the topic of `queue` is not compacted. The first broker that can be reached
    /// decides, beginning with that of `queue`. Returns `None` if there is none.
    ///
    /// All callers share one question to each broker. Cancel safe.
    pub(crate) async fn ask(&self, client: &ClientCore, queue: &MessageQueue) -> Option<bool> {
        let topic = queue.topic();
        let mut brokers = client.routes.brokers(topic);
        brokers.sort_by_key(|broker| *broker.name != *queue.broker());
        for broker in brokers {
            let ask = || async {
                let is_accepted = lacks_compaction(client, &broker.peer, topic).await?;
                self.update(topic, &broker.name, |known| known.is_accepted |= is_accepted);
                Ok::<_, OperationError>(())
            };
            let question = self.update(topic, &broker.name, |known| Arc::clone(&known.question));
            if question.get_or_try_init(ask).await.is_ok() {
                return Some(self.is_accepted(topic, &broker.name));
            }
        }
        None
    }

    fn update<T>(&self, topic: &str, broker: &Arc<str>, change: impl FnOnce(&mut Knowledge) -> T) -> T {
        let mut topics = self.0.lock();
        if topics.len() >= MAX_TOPICS {
            topics.clear();
        }
        change(topics.entry(topic.into()).or_default().entry(Arc::clone(broker)).or_default())
    }
}

/// Whether the broker at `peer` clearly shows that `topic` is not compacted. Fails if the broker cannot be
/// reached.
async fn lacks_compaction(client: &ClientCore, peer: &Peer, topic: &str) -> Result<bool, OperationError> {
    let request = GetTopicConfig { topic: &client.routes.namespace().qualify(topic) };
    match operation::call(&client.transport, peer, &request, Bytes::new(), optional_call()).await {
        Ok(settings) => Ok(matches!(settings, Ok(Some(settings)) if !settings.is_compacted())),
        // A version that is too old for the request has no compaction either.
        Err(OperationError::Unsupported(_)) => Ok(true),
        Err(error @ OperationError::Transport(_)) if !is_unanswered(&error) => Err(error),
        Err(_) => Ok(false),
    }
}

/// Whether a compacted topic would not deliver `message`. A sharding key does not count.
pub(crate) fn is_keyless(message: &Message) -> bool {
    message.keys().iter().all(|key| key.trim().is_empty())
}

/// Bounds the memory of a producer whose topics come and go. A forgotten topic costs one more request.
const MAX_TOPICS: usize = 16_384;
