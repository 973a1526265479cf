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
    cluster::requests::optional::optional_call,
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
    /// Set when the question for the topic's settings has ended, with or without an answer.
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
            self.update(queue, |known| known.is_accepted = true);
        }
    }

    /// Asks the broker of `queue`, at `peer`, whether the topic is compacted. Returns whether it is now known
    /// to accept messages without keys. All callers share one question, which is not repeated. Cancel safe.
    pub(crate) async fn ask(&self, client: &ClientCore, peer: &Peer, queue: &MessageQueue) -> bool {
        let ask = || async {
            if lacks_compaction(client, peer, queue.topic()).await {
                self.update(queue, |known| known.is_accepted = true);
            }
        };
        self.update(queue, |known| Arc::clone(&known.question)).get_or_init(ask).await;
        self.is_accepted(queue.topic(), queue.broker())
    }

    fn update<T>(&self, queue: &MessageQueue, change: impl FnOnce(&mut Knowledge) -> T) -> T {
        let mut topics = self.0.lock();
        if topics.len() >= MAX_TOPICS {
            topics.clear();
        }
        let brokers = topics.entry(queue.topic().into()).or_default();
        change(brokers.entry(Arc::clone(queue.shared_broker())).or_default())
    }
}

/// Whether the broker at `peer` clearly shows that `topic` is not compacted.
async fn lacks_compaction(client: &ClientCore, peer: &Peer, topic: &str) -> bool {
    let request = GetTopicConfig { topic: &client.routes.namespace().qualify(topic) };
    match operation::call(&client.transport, peer, &request, Bytes::new(), optional_call()).await {
        Ok(settings) => matches!(settings, Ok(Some(settings)) if !settings.is_compacted()),
        // A version that is too old for the request has no compaction either.
        Err(error) => matches!(error, OperationError::Unsupported(_)),
    }
}

/// Whether a compacted topic would not deliver `message`. A sharding key does not count.
pub(crate) fn is_keyless(message: &Message) -> bool {
    message.keys().iter().all(|key| key.trim().is_empty())
}

/// Bounds the memory of a producer whose topics come and go. A forgotten topic costs one more request.
const MAX_TOPICS: usize = 16_384;
