//! Queues.

use std::{fmt, sync::Arc};

use rocketmq_transport::Excerpt;

/// The start of the name of a retry topic, from which a consumer group receives messages again (`MixAll`).
pub(crate) const RETRY_PREFIX: &str = "%RETRY%";
/// The prefix of the topics with messages that a consumer group could not process. The name of the group follows.
pub(crate) const DEAD_LETTER_PREFIX: &str = "%DLQ%";

/// One queue of a topic at one broker. Cheap to clone. Its `Display` text has both names as an [`Excerpt`].
///
/// # Examples
///
/// ```
/// use rocketmq_client::MessageQueue;
///
/// let queue = MessageQueue::new("orders", "broker-a", 3);
/// assert_eq!(queue.to_string(), "orders@broker-a:3");
/// ```
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MessageQueue {
    names: Arc<Names>,
    id: u32,
}

/// A topic and a broker. They share one reference count because each send clones a queue twice.
#[derive(PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Names {
    topic: Arc<str>,
    broker: Arc<str>,
}

impl MessageQueue {
    /// Creates a value for queue `id` of `topic` at the broker named `broker`. Whether the queue exists is checked when
    /// it is used.
    pub fn new(topic: impl Into<Arc<str>>, broker: impl Into<Arc<str>>, id: u32) -> Self {
        Self { names: Arc::new(Names { topic: topic.into(), broker: broker.into() }), id }
    }

    /// Queue `id` of the same topic at the same broker.
    pub(crate) fn with_id(mut self, id: u32) -> Self {
        self.id = id;
        self
    }

    /// The topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.names.topic
    }

    /// The name of the broker. A master and its replicas have the same name.
    #[must_use]
    pub fn broker(&self) -> &str {
        &self.names.broker
    }

    /// The number of the queue among those of the topic at this broker, from 0.
    #[must_use]
    pub const fn id(&self) -> u32 {
        self.id
    }

    /// The topic, for cloning.
    pub(crate) fn shared_topic(&self) -> &Arc<str> {
        &self.names.topic
    }

    /// The name of the broker, for cloning.
    pub(crate) fn shared_broker(&self) -> &Arc<str> {
        &self.names.broker
    }
}

impl fmt::Display for MessageQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}:{}", Excerpt::name(self.topic()), Excerpt::name(self.broker()), self.id)
    }
}

impl fmt::Debug for MessageQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
