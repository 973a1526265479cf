//! Received messages for the unit tests of applications.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, OnceLock},
    time::{SystemTime, UNIX_EPOCH},
};

use tokio::time::Instant;

use super::message::{Content, ReceivedMessage};
use crate::message::{Message, UniqueKeys, properties, queue::MessageQueue, validate};

/// Builds a [`ReceivedMessage`] for a unit test. Returned by [`ReceivedMessage::builder`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ReceivedMessageBuilder {
    message: Message,
    message_id: Option<String>,
    queue: MessageQueue,
    queue_offset: i64,
    attempt: u32,
    born_at: SystemTime,
    stored_at: SystemTime,
    born_host: SocketAddr,
}

impl ReceivedMessage {
    /// Builds what a consumer would receive for `message`, to test a handler without a broker or a runtime.
    ///
    /// The message is not [checked](Message::check), so its body can be empty.
    ///
    /// # Examples
    ///
    /// ```
    /// use rocketmq_client::{Message, ReceivedMessage};
    ///
    /// let order = Message::new("orders", "two apples").with_tag("fruit");
    /// let received = ReceivedMessage::builder(order).attempt(3).build();
    /// assert_eq!((received.tag(), received.attempt()), (Some("fruit"), 3));
    /// ```
    pub fn builder(message: Message) -> ReceivedMessageBuilder {
        let now = SystemTime::now();
        ReceivedMessageBuilder {
            queue: MessageQueue::new(message.topic(), "broker-0", 0),
            message,
            message_id: None,
            queue_offset: 0,
            attempt: 1,
            born_at: now,
            stored_at: now,
            born_host: (Ipv4Addr::LOCALHOST, 0).into(),
        }
    }
}

impl ReceivedMessageBuilder {
    /// Sets the id. Default: a new unique one.
    ///
    /// # Panics
    ///
    /// The id is blank, or contains U+0001 or U+0002.
    #[track_caller]
    pub fn message_id(mut self, id: impl Into<String>) -> Self {
        let id = id.into();
        validate::property_text(properties::UNIQ_KEY, &id).expect("a message id is a valid property");
        self.message_id = Some(id);
        self
    }

    /// Sets the queue, which can be one of a retry topic. Default: queue 0 of the message's topic at `broker-0`.
    pub fn queue(mut self, queue: MessageQueue) -> Self {
        self.queue = queue;
        self
    }

    /// Sets the offset in the queue. Default 0.
    pub const fn queue_offset(mut self, offset: i64) -> Self {
        self.queue_offset = offset;
        self
    }

    /// Sets the number of the delivery. Default 1.
    ///
    /// # Panics
    ///
    /// The number is 0.
    #[track_caller]
    pub const fn attempt(mut self, attempt: u32) -> Self {
        assert!(attempt > 0, "the first attempt has the number 1");
        self.attempt = attempt;
        self
    }

    /// Sets when the message was sent, in whole milliseconds since 1970. Default: now.
    pub const fn born_at(mut self, time: SystemTime) -> Self {
        self.born_at = time;
        self
    }

    /// Sets when the message was stored, in whole milliseconds since 1970. Default: now.
    pub const fn stored_at(mut self, time: SystemTime) -> Self {
        self.stored_at = time;
        self
    }

    /// Sets the address of the producer. Default `127.0.0.1:0`.
    pub const fn born_host(mut self, address: SocketAddr) -> Self {
        self.born_host = address;
        self
    }

    /// Creates the message.
    #[must_use]
    pub fn build(self) -> ReceivedMessage {
        let key = UniqueKeys::at(self.born_host.ip()).next(Instant::now());
        let encoded = self.message.encode_properties(&key).unwrap_or_else(|| key.as_property().into());
        ReceivedMessage::new(Content {
            original_topic: Some(Arc::clone(self.message.shared_topic())),
            queue: self.queue,
            queue_offset: self.queue_offset,
            record_offset: self.queue_offset,
            log_offset: 0,
            flag: self.message.flag(),
            born_timestamp: timestamp(self.born_at),
            born_host: self.born_host,
            store_timestamp: timestamp(self.stored_at),
            store_host: (Ipv4Addr::LOCALHOST, 0).into(),
            attempt: self.attempt,
            check_point: None,
            properties: match self.message_id {
                Some(id) => encoded.replacen(key.as_str(), &id, 1),
                None => encoded,
            },
            body: self.message.body().clone(),
            offset_message_id: OnceLock::new(),
        })
    }
}

fn timestamp(time: SystemTime) -> i64 {
    i64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}
