//! A received message.

use std::{
    fmt,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use rocketmq_transport::Excerpt;

use crate::message::{
    compression::COMPRESSED, id::OffsetMessageId, namespace::Namespace, properties, queue::MessageQueue,
    stored::StoredRecord,
};

/// A message that a consumer has received. Cheap to clone.
///
/// Holding on to a message does not pin the whole broker response in memory: the body is copied out, unless
/// it makes up at least half of the response. The `Debug` output omits the body and the properties.
#[derive(Clone)]
pub struct ReceivedMessage(Arc<Content>);

/// The content of a message.
#[derive(Clone)]
pub(super) struct Content {
    /// The original topic, if `queue` is one of a retry topic.
    pub(super) original_topic: Option<Arc<str>>,
    pub(super) queue: MessageQueue,
    pub(super) queue_offset: i64,
    /// The offset of the record that contains the message, which differs from `queue_offset` within a batch.
    pub(super) record_offset: i64,
    pub(super) log_offset: i64,
    pub(super) storage: Storage,
    pub(super) flag: i32,
    /// Milliseconds since the Unix epoch.
    pub(super) born_timestamp: i64,
    pub(super) born_host: SocketAddr,
    /// Milliseconds since the Unix epoch.
    pub(super) store_timestamp: i64,
    pub(super) store_host: SocketAddr,
    pub(super) attempt: u32,
    pub(super) check_point: Option<Arc<str>>,
    /// Encoded properties.
    pub(super) properties: String,
    pub(super) body: Bytes,
    /// Set if the body cannot be read, and `body` is empty for that reason, or if the
    /// [`DecodeLimits`](super::decode::DecodeLimits) ask for it.
    pub(super) stored_body: Option<Arc<StoredBody>>,
    /// Whether the broker stores the body compressed.
    pub(super) was_compressed: bool,
    /// The broker-assigned id. It is built lazily, because most messages have an id from their producer.
    pub(super) offset_message_id: OnceLock<String>,
}

/// A body as its broker has stored it.
pub(crate) struct StoredBody {
    pub(crate) bytes: Bytes,
    /// The `sysFlag` of its record, which names the compression.
    pub(crate) sys_flag: i32,
}

/// The kind of record that the broker stores at a message's log offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    OwnRecord,
    /// One record with all messages of a batch.
    BatchRecord,
}

impl Content {
    /// Takes the numbers and addresses from `record`.
    #[inline]
    pub(super) fn new<B, T>(
        record: &StoredRecord<B, T>,
        queue: MessageQueue,
        properties: String,
        body: Bytes,
    ) -> Self {
        Self {
            original_topic: None,
            check_point: None,
            queue,
            queue_offset: record.queue_offset,
            record_offset: record.queue_offset,
            log_offset: record.log_offset,
            storage: if record.sys_flag & BATCH == BATCH { Storage::BatchRecord } else { Storage::OwnRecord },
            flag: record.flag,
            born_timestamp: record.born_timestamp,
            born_host: record.born_host,
            store_timestamp: record.store_timestamp,
            store_host: record.store_host,
            attempt: u32::try_from(record.reconsume_times).unwrap_or_default() + 1,
            properties,
            body,
            stored_body: None,
            was_compressed: record.sys_flag & COMPRESSED != 0,
            offset_message_id: OnceLock::new(),
        }
    }
}

impl ReceivedMessage {
    pub(super) fn new(content: Content) -> Self {
        Self(Arc::new(content))
    }

    pub(super) fn with_body(mut self, body: Bytes) -> Self {
        Arc::make_mut(&mut self.0).body = body;
        self
    }

    /// Keeps the body as it is stored, for a copy. A dead letter needs that if the body cannot be read.
    pub(super) fn with_stored_body(mut self, bytes: Bytes, sys_flag: i32) -> Self {
        if self.0.storage == Storage::OwnRecord {
            Arc::make_mut(&mut self.0).stored_body = Some(Arc::new(StoredBody { bytes, sys_flag }));
        }
        self
    }

    pub(crate) fn was_compressed(&self) -> bool {
        self.0.was_compressed
    }

    pub(crate) fn stored_body(&self) -> Option<&StoredBody> {
        self.0.stored_body.as_deref()
    }

    /// Whether `record` is this very message, and not a batch that contains it or an earlier copy of it.
    pub(crate) fn is_stored_as(&self, record: &StoredRecord) -> bool {
        let Content { storage, log_offset, born_timestamp, store_timestamp, .. } = *self.0;
        storage == Storage::OwnRecord
            && (record.log_offset, record.born_timestamp) == (log_offset, born_timestamp)
            && record.store_timestamp == store_timestamp
            && record.property(properties::UNIQ_KEY) == self.property(properties::UNIQ_KEY)
    }

    pub(super) fn properties_len(&self) -> usize {
        self.0.properties.len()
    }

    /// Relocates the message to a static topic's logical `queue`, whose offsets are `delta` higher than the
    /// physical ones.
    pub(crate) fn located(mut self, queue: &MessageQueue, delta: i64) -> Self {
        let content = Arc::make_mut(&mut self.0);
        content.queue = queue.clone();
        content.queue_offset = content.queue_offset.saturating_add(delta);
        content.record_offset = content.record_offset.saturating_add(delta);
        self
    }

    /// The topic to which the message was sent. If it was delivered through a retry topic, this is still the
    /// original topic, while [`queue`](Self::queue) names the retry topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        self.0.original_topic.as_deref().unwrap_or_else(|| self.0.queue.topic())
    }

    /// The body, as it was sent. A compressed body has been decompressed.
    #[must_use]
    pub fn body(&self) -> &Bytes {
        &self.0.body
    }

    /// The tag.
    #[must_use]
    pub fn tag(&self) -> Option<&str> {
        self.property(properties::TAGS)
    }

    /// The keys.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.property(properties::KEYS).into_iter().flat_map(properties::keys)
    }

    /// The key that selected the message's queue. See
    /// [`Message::with_sharding_key`](crate::Message::with_sharding_key).
    ///
    /// Falls back to the `SHARDING_KEY` property, which Go producers set.
    #[must_use]
    pub fn sharding_key(&self) -> Option<&str> {
        self.property(properties::SHARDING_KEY).or_else(|| self.property(properties::GO_SHARDING_KEY))
    }

    /// The [priority](crate::Message::with_priority). `None` if it has none, or one that is not a `u16`.
    #[must_use]
    pub fn priority(&self) -> Option<u16> {
        self.property(properties::PRIORITY)?.parse().ok()
    }

    /// The value of property `name`. The tag, the keys and system properties can be read this way too.
    ///
    /// Bytes that are not UTF-8 are replaced by U+FFFD, as in the Java client.
    #[must_use]
    pub fn property(&self, name: &str) -> Option<&str> {
        properties::get(&self.0.properties, name)
    }

    /// All properties, in the order in which they are stored.
    pub fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        properties::decode(&self.0.properties)
    }

    /// The message id: the unique key assigned by the producer or, if there is none, the [broker-assigned
    /// id](Self::offset_message_id). The unique key stays the same when the message is redelivered, or when
    /// the producer retries its send.
    #[must_use]
    pub fn message_id(&self) -> &str {
        self.property(properties::UNIQ_KEY).unwrap_or_else(|| {
            let Content { store_host, log_offset, offset_message_id: id, .. } = &*self.0;
            id.get_or_init(|| OffsetMessageId::new(*store_host, *log_offset).to_string())
        })
    }

    /// The broker-assigned id, which tells where this copy is stored. Each copy in a retry topic has a
    /// different id.
    #[must_use]
    pub fn offset_message_id(&self) -> OffsetMessageId {
        OffsetMessageId::new(self.0.store_host, self.0.log_offset)
    }

    /// The queue that the message was read from.
    #[must_use]
    pub fn queue(&self) -> &MessageQueue {
        &self.0.queue
    }

    /// The offset of the message in its queue.
    #[must_use]
    pub fn queue_offset(&self) -> i64 {
        self.0.queue_offset
    }

    /// When the message was sent, according to the producer's clock, with millisecond precision.
    #[must_use]
    pub fn born_at(&self) -> SystemTime {
        time(self.0.born_timestamp)
    }

    /// When the message was stored, according to the broker's clock, with millisecond precision.
    #[must_use]
    pub fn stored_at(&self) -> SystemTime {
        time(self.0.store_timestamp)
    }

    /// The address of the producer, as the broker saw it.
    #[must_use]
    pub fn born_host(&self) -> SocketAddr {
        self.0.born_host
    }

    /// The delivery attempt for this consumer group: 1 for the first delivery, 2 for the first retry.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.0.attempt
    }

    /// The application-defined flag.
    #[must_use]
    pub fn flag(&self) -> i32 {
        self.0.flag
    }

    /// The offset of the record that contains the message. The messages in a batch record share one offset
    /// and one receipt handle.
    pub(crate) fn record_offset(&self) -> i64 {
        self.0.record_offset
    }

    /// The offset of the record in the log of its broker.
    pub(crate) fn log_offset(&self) -> i64 {
        self.0.log_offset
    }

    pub(crate) fn storage(&self) -> Storage {
        self.0.storage
    }

    /// The handle that the broker has stored with the record (`POP_CK`), as it does for a retry.
    pub(crate) fn check_point(&self) -> Option<&str> {
        self.0.check_point.as_deref()
    }

    /// Sets the delivery attempt. An ordered POP response reports it in its header rather than in the
    /// messages.
    pub(crate) fn set_attempt(&mut self, attempt: u32) {
        Arc::make_mut(&mut self.0).attempt = attempt;
    }

    /// Sets the original topic, which old brokers do not record in retries.
    pub(crate) fn set_topic(&mut self, topic: Arc<str>) {
        Arc::make_mut(&mut self.0).original_topic = Some(topic);
    }

    /// Removes the namespace from the names of the topic and the queue.
    pub(crate) fn strip_namespace(&mut self, namespace: &Namespace) {
        if namespace.name().is_none() {
            return;
        }
        let Content { queue, original_topic, .. } = Arc::make_mut(&mut self.0);
        if let Some(topic) = namespace.strip(queue.topic()) {
            *queue = MessageQueue::new(&*topic, Arc::clone(queue.shared_broker()), queue.id());
        }
        if let Some(topic) = original_topic.as_deref().and_then(|topic| namespace.strip(topic)) {
            *original_topic = Some(topic.into());
        }
    }
}

impl fmt::Debug for ReceivedMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReceivedMessage")
            .field("topic", &Excerpt::name(self.topic()))
            .field("message_id", &Excerpt::name(self.message_id()))
            .field("queue", self.queue())
            .field("queue_offset", &self.queue_offset())
            .field("attempt", &self.attempt())
            .field("bytes", &self.body().len())
            .finish_non_exhaustive()
    }
}

/// Converts a millisecond timestamp. Negative or unrepresentable times become the Unix epoch.
pub(super) fn time(timestamp: i64) -> SystemTime {
    let since_epoch = Duration::from_millis(u64::try_from(timestamp).unwrap_or_default());
    UNIX_EPOCH.checked_add(since_epoch).unwrap_or(UNIX_EPOCH)
}

/// The bits of `sysFlag` for a record with several messages, which the client separates (`MessageSysFlag`).
pub(super) const BATCH: i32 = 0x40 | 0x80;
