//! Which brokers accept a topic's messages without keys.
//!
//! For a compacted topic, a broker refuses such a message only if it comes alone. Within a batch it confirms
//! the message, but never delivers it. So these messages share a request only once the broker has stored a
//! single one. Asking for the topic's settings instead would need a permission, and a path past the proxy.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    message::{Message, queue::MessageQueue},
    runtime::sync::Mutex,
};

/// For each topic, the brokers that have stored a single message without keys.
#[derive(Default)]
pub(crate) struct KeylessTopics(Mutex<BTreeMap<Arc<str>, BTreeSet<Arc<str>>>>);

impl KeylessTopics {
    pub(crate) fn is_accepted(&self, topic: &str, broker: &str) -> bool {
        self.0.lock().get(topic).is_some_and(|brokers| brokers.contains(broker))
    }

    pub(crate) fn is_accepted_anywhere(&self, topic: &str) -> bool {
        self.0.lock().contains_key(topic)
    }

    /// Records that `message` was sent alone, and stored in `queue`.
    pub(crate) fn record(&self, message: &Message, queue: &MessageQueue) {
        if !is_keyless(message) || self.is_accepted(queue.topic(), queue.broker()) {
            return;
        }
        let mut topics = self.0.lock();
        if topics.len() >= MAX_TOPICS {
            topics.clear();
        }
        topics.entry(queue.topic().into()).or_default().insert(Arc::clone(queue.shared_broker()));
    }
}

/// Whether a compacted topic would not deliver `message`. A sharding key does not count.
pub(crate) fn is_keyless(message: &Message) -> bool {
    message.keys().iter().all(|key| key.trim().is_empty())
}

/// Bounds the memory of a producer whose topics come and go. A forgotten topic costs one more request.
const MAX_TOPICS: usize = 16_384;
