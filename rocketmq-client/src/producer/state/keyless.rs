//! Which brokers accept a topic's messages without keys.
//!
//! For a compacted topic, a broker refuses such a message only if it comes alone. Within a batch it confirms
//! the message, but never delivers it. So a batch with such messages is divided (`policy/division.rs`) until
//! its broker has stored a single one.

use std::{collections::BTreeMap, sync::Arc};

use tokio::sync::Notify;

use super::topic_table::TopicTable;
use crate::{
    cluster::routes::Routes,
    message::Message,
    producer::outcome::{error::SendError, receipt::SendReceipt},
    runtime::sync::Mutex,
};

pub(crate) struct KeylessTopics {
    /// For each topic and broker, whether the broker has stored a single message, or has only failed them.
    topics: Mutex<TopicTable<BTreeMap<Arc<str>, bool>, MIN_TOPICS>>,
    /// Notified when a broker has stored its first single message of a topic.
    accepted: Notify,
    /// A topic counts as in use while its route is cached.
    routes: Routes,
}

impl KeylessTopics {
    pub(crate) fn new(routes: Routes) -> Self {
        Self { topics: Mutex::default(), accepted: Notify::new(), routes }
    }

    /// Whether `broker` has stored a single message of `topic`. `None` if none has had its outcome there.
    pub(crate) fn has_stored(&self, topic: &str, broker: &str) -> Option<bool> {
        self.topics.lock().by_name.get(topic)?.get(broker).copied()
    }

    /// Any broker that has stored a single message of `topic`.
    pub(crate) fn accepting_broker(&self, topic: &str) -> Option<Arc<str>> {
        let topics = self.topics.lock();
        topics.by_name.get(topic)?.iter().find(|(_, has_stored)| **has_stored).map(|(name, _)| name.clone())
    }

    /// Waits until any broker has stored a single message of `topic`. Cancel safe.
    pub(crate) async fn until_accepted(&self, topic: &str) {
        loop {
            let accepted = self.accepted.notified();
            if self.accepting_broker(topic).is_some() {
                return;
            }
            accepted.await;
        }
    }

    /// Records the `outcome` of a `message` that was sent alone.
    pub(crate) fn record(&self, message: &Message, outcome: &Result<SendReceipt, SendError>) {
        let queue = match outcome {
            _ if !is_keyless(message) => return,
            Ok(receipt) => receipt.queue(),
            Err(error) if let Some(last) = error.attempts().last() => last.queue(),
            Err(_) => return,
        };
        let mut topics = self.topics.lock();
        let brokers = match topics.by_name.get_mut(queue.topic()) {
            Some(brokers) => brokers,
            None => topics.add(queue.topic(), |topic, _| self.routes.cached_whole(topic).is_some()),
        };
        let has_stored = brokers.entry(Arc::clone(queue.shared_broker())).or_default();
        if outcome.is_ok() && !*has_stored {
            *has_stored = true;
            drop(topics);
            self.accepted.notify_waiters();
        }
    }
}

/// Whether a compacted topic would not deliver `message`. A sharding key does not count.
pub(crate) fn is_keyless(message: &Message) -> bool {
    message.keys().iter().all(|key| key.trim().is_empty())
}

/// A producer with this many topics forgets none, however rarely it uses them. A forgotten topic costs one
/// more divided batch, and a remembered one about 300 bytes.
const MIN_TOPICS: usize = 256;
