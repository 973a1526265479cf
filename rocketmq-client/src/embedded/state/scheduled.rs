//! Messages that are delivered later.

use std::collections::BTreeMap;

use tokio::{sync::Notify, time::Instant};

use super::topic::{TopicConfig, TopicName};
use crate::{embedded::refusal::RequestRefusal, runtime::sync::Mutex};

/// The delayed messages of all brokers, by the time at which they are due. The store has their content.
#[derive(Debug, Default)]
pub(crate) struct ScheduledMessages {
    /// The offset separates messages that are due at the same time.
    messages: Mutex<BTreeMap<(Instant, usize, i64), ScheduledMessage>>,
    /// Notified when a message is added.
    added: Notify,
}

/// A message that is delivered later, and where.
#[derive(Clone, Debug)]
pub(crate) struct ScheduledMessage {
    /// The index of the broker.
    pub(crate) broker: usize,
    /// The offset in the queue that keeps the message until then, which identifies the message.
    pub(crate) offset: i64,
    pub(crate) topic: TopicName,
    pub(crate) queue_id: i32,
    pub(crate) create_topic: Result<TopicConfig, RequestRefusal>,
}

impl ScheduledMessages {
    /// Adds a message that is due at `due`.
    pub(crate) fn add(&self, due: Instant, message: ScheduledMessage) {
        self.messages.lock().insert((due, message.broker, message.offset), message);
        self.added.notify_one();
    }

    /// Removes a message that is due at `now`.
    pub(crate) fn take_due(&self, now: Instant) -> Option<ScheduledMessage> {
        let mut messages = self.messages.lock();
        let first = messages.first_entry().filter(|first| first.key().0 <= now)?;
        Some(first.remove())
    }

    /// Removes the message at `offset` in the queue of delayed messages of `broker`, if it was not delivered
    /// yet.
    pub(crate) fn remove(&self, broker: usize, offset: i64) {
        self.messages.lock().retain(|(_, kept_by, kept_at), _| (*kept_by, *kept_at) != (broker, offset));
    }

    /// When the first message that `matches` accepts is due.
    pub(crate) fn first_due(&self, matches: impl Fn(&ScheduledMessage) -> bool) -> Option<Instant> {
        self.messages.lock().iter().find(|(_, message)| matches(message)).map(|((due, ..), _)| *due)
    }

    /// The messages for `topic`, in the order in which they are due.
    pub(crate) fn of_topic(&self, topic: &str) -> Vec<ScheduledMessage> {
        self.messages.lock().values().filter(|message| message.topic.as_str() == topic).cloned().collect()
    }

    /// When the next message is due.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.messages.lock().first_key_value().map(|((due, ..), _)| *due)
    }

    /// Waits until a message is added. Only one task may wait.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }
}
