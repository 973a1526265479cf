//! Received messages for the unit tests of applications.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, OnceLock},
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use tokio::time::Instant;

use super::message::{Content, ReceivedMessage, Storage};
use crate::{
    message::{
        properties,
        queue::MessageQueue,
        unique_key::{UniqueKey, UniqueKeys},
        validate,
    },
    runtime::system::wall_clock,
};

/// Builds a [`ReceivedMessage`] for a unit test. Returned by [`ReceivedMessage::builder`].
#[derive(Clone)]
#[must_use]
pub struct ReceivedMessageBuilder(Content);

impl ReceivedMessageBuilder {
    /// `encode` returns the encoded properties including the unique key, or `None` if that key is the only
    /// property.
    pub(crate) fn new(
        topic: Arc<str>,
        body: Bytes,
        flag: i32,
        encode: impl FnOnce(&UniqueKey) -> Option<String>,
    ) -> Self {
        let now = timestamp(wall_clock());
        let host = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let key = UniqueKeys::at(host.ip()).next(Instant::now());
        Self(Content {
            original_topic: Some(Arc::clone(&topic)),
            queue: MessageQueue::new(topic, "broker-0", 0),
            queue_offset: 0,
            record_offset: 0,
            log_offset: 0,
            storage: Storage::OwnRecord,
            stored_body: None,
            was_compressed: false,
            flag,
            born_timestamp: now,
            born_host: host,
            store_timestamp: now,
            store_host: host,
            attempt: 1,
            check_point: None,
            properties: encode(&key).unwrap_or_else(|| key.as_property().into()),
            body,
            offset_message_id: OnceLock::new(),
        })
    }

    /// Sets the id. Default: a new unique one.
    ///
    /// # Panics
    ///
    /// Panics if the id is blank, or contains U+0001 or U+0002.
    #[track_caller]
    pub fn message_id(mut self, id: impl Into<String>) -> Self {
        let id = id.into();
        validate::property_text(properties::UNIQ_KEY, &id).expect("a message id is a valid property");
        let mut encoded = String::new();
        for (name, value) in properties::decode(&self.0.properties) {
            properties::push(&mut encoded, name, [if name == properties::UNIQ_KEY { &id } else { value }]);
        }
        self.0.properties = encoded;
        self
    }

    /// Sets the queue, which may belong to a retry topic. Default: queue 0 of the message's topic at
    /// `broker-0`.
    pub fn queue(mut self, queue: MessageQueue) -> Self {
        self.0.queue = queue;
        self
    }

    /// Sets the offset in the queue. Default 0.
    pub const fn queue_offset(mut self, offset: i64) -> Self {
        (self.0.queue_offset, self.0.record_offset) = (offset, offset);
        self
    }

    /// Sets the delivery attempt number. Default 1.
    ///
    /// # Panics
    ///
    /// Panics if `attempt` is 0.
    #[track_caller]
    pub const fn attempt(mut self, attempt: u32) -> Self {
        assert!(attempt > 0, "the first attempt has the number 1");
        self.0.attempt = attempt;
        self
    }

    /// Sets when the message was sent, in whole milliseconds since 1970. Default: now.
    pub fn born_at(mut self, time: SystemTime) -> Self {
        self.0.born_timestamp = timestamp(time);
        self
    }

    /// Sets when the message was stored, in whole milliseconds since 1970. Default: now.
    pub fn stored_at(mut self, time: SystemTime) -> Self {
        self.0.store_timestamp = timestamp(time);
        self
    }

    /// Sets the address of the producer. Default `127.0.0.1:0`.
    pub const fn born_host(mut self, address: SocketAddr) -> Self {
        self.0.born_host = address;
        self
    }

    /// Creates the message.
    #[must_use]
    pub fn build(self) -> ReceivedMessage {
        ReceivedMessage::new(self.0)
    }
}

impl fmt::Debug for ReceivedMessageBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReceivedMessageBuilder").field(&self.clone().build()).finish()
    }
}

fn timestamp(time: SystemTime) -> i64 {
    i64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}
