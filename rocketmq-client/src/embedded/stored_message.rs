//! A message as an embedded broker returns it to the application.

use std::{collections::BTreeMap, fmt, net::SocketAddr};

use bytes::Bytes;
use rocketmq_transport::Excerpt;

use crate::message::queue::MessageQueue;

/// A message that an [`EmbeddedBroker`](crate::EmbeddedBroker) has stored.
///
/// The `Debug` output omits the body and all properties, including the keys and the tag.
///
/// Requires the `embedded-broker` feature.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredMessage {
    /// The queue that holds the message.
    pub queue: MessageQueue,
    /// The message's offset in that queue, from 0.
    pub queue_offset: i64,
    /// The broker-assigned id, as returned to the producer. It encodes the broker's address and the log
    /// offset in hexadecimal.
    pub offset_message_id: String,
    /// The producer-assigned id (`UNIQ_KEY`), which all copies of one send share. A send receipt calls it the
    /// message id.
    pub unique_key: Option<String>,
    /// The keys for queries (`KEYS`).
    pub keys: Vec<String>,
    /// The tag for filters (`TAGS`).
    pub tag: Option<String>,
    /// All properties as they were sent, including the unique key, the keys and the tag.
    pub properties: BTreeMap<String, String>,
    /// The body as it was sent, compressed or not.
    pub body: Bytes,
    /// The application-defined flag.
    pub flag: i32,
    /// The protocol's flags; bit 0 is set if the body is compressed.
    pub sys_flag: i32,
    /// The group of the producer.
    pub producer_group: String,
    /// When the producer created the message, by the producer's clock, in milliseconds since the Unix epoch.
    pub born_timestamp_ms: i64,
    /// The producer's address.
    pub born_host: SocketAddr,
    /// When the broker stored the message, in milliseconds since the Unix epoch.
    pub store_timestamp_ms: i64,
}

impl fmt::Debug for StoredMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredMessage")
            .field("queue", &self.queue)
            .field("queue_offset", &self.queue_offset)
            .field("unique_key", &self.unique_key.as_ref().map(Excerpt::name))
            .field("properties", &self.properties.len())
            .field("bytes", &self.body.len())
            .finish_non_exhaustive()
    }
}
