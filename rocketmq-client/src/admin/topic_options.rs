//! The settings of a topic.

use std::num::NonZeroU16;

use crate::protocol::{admin::topic_config::TopicConfigBody, route::TopicRoute};

/// The settings of a new topic. A queue count converts into the options for a readable and writable topic.
///
/// # Examples
///
/// ```
/// use std::num::NonZeroU16;
/// use rocketmq_client::{TopicOptions, TopicPermission};
///
/// let mut options = TopicOptions::from(NonZeroU16::new(8).expect("not zero"));
/// options.permission = TopicPermission::Read;
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicOptions {
    /// The number of queues at each broker.
    pub queues: NonZeroU16,
    /// What clients may do. Default [`TopicPermission::ReadWrite`].
    pub permission: TopicPermission,
    /// The kind of messages that the topic is for. Default `None`, which brokers treat as
    /// [`Normal`](TopicMessageType::Normal).
    pub message_type: Option<TopicMessageType>,
}

impl From<NonZeroU16> for TopicOptions {
    fn from(queues: NonZeroU16) -> Self {
        Self { queues, permission: TopicPermission::default(), message_type: None }
    }
}

/// The settings that [`Admin::update_topic`](crate::Admin::update_topic) changes. `None`, the default, leaves
/// a setting unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicChange {
    /// The number of queues at each broker, for reading and for sending.
    pub queues: Option<NonZeroU16>,
    /// What clients may do.
    pub permission: Option<TopicPermission>,
    /// The kind of messages that the topic is for.
    pub message_type: Option<TopicMessageType>,
}

impl From<TopicOptions> for TopicChange {
    fn from(TopicOptions { queues, permission, message_type }: TopicOptions) -> Self {
        Self { queues: Some(queues), permission: Some(permission), message_type }
    }
}

/// A topic's settings on one broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicSettings {
    /// The number of queues for reading.
    pub read_queues: u32,
    /// The number of queues for sending.
    pub write_queues: u32,
    /// What clients may do. `None` if they may neither send nor read.
    pub permission: Option<TopicPermission>,
    /// The topic's message type. `None` if it is not set, or unknown to this client.
    pub message_type: Option<TopicMessageType>,
    /// Whether the topic has the order flag, which `mqadmin updateTopic -o true` sets.
    pub is_ordered: bool,
    /// Whether the broker keeps the last message of each key, however old it is.
    pub is_compacted: bool,
}

impl TopicSettings {
    pub(super) fn of(config: &TopicConfigBody) -> Self {
        use {
            TopicMessageType as Type,
            TopicPermission::{Read, ReadWrite, Write},
        };
        let types = [Type::Normal, Type::Fifo, Type::Delay, Type::Transaction, Type::Mixed, Type::Priority];
        let attribute = config.attributes.get("message.type").map(|name| format!("+message.type={name}"));
        Self {
            read_queues: config.read_queue_nums.try_into().unwrap_or(0),
            write_queues: config.write_queue_nums.try_into().unwrap_or(0),
            permission: [ReadWrite, Read, Write].into_iter().find(|it| config.perm & it.bits() == it.bits()),
            message_type: types.into_iter().find(|it| attribute.as_deref() == Some(it.attribute())),
            is_ordered: config.order,
            is_compacted: config.is_compacted(),
        }
    }

    /// The number of queues that consumers can read.
    pub(super) const fn readable_queues(self) -> u32 {
        match self.permission {
            Some(TopicPermission::ReadWrite | TopicPermission::Read) => self.read_queues,
            Some(TopicPermission::Write) | None => 0,
        }
    }
}

/// What clients may do with a topic. Clients enforce the permission, not brokers, so a running
/// producer can still send until it refreshes its route, which takes up to 30 s by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopicPermission {
    /// Send and receive messages. Default.
    #[default]
    ReadWrite,
    /// Only receive messages.
    Read,
    /// Only send messages.
    Write,
}

impl TopicPermission {
    /// The permission bits.
    pub(super) const fn bits(self) -> i32 {
        match self {
            Self::ReadWrite => TopicRoute::PERM_READ | TopicRoute::PERM_WRITE,
            Self::Read => TopicRoute::PERM_READ,
            Self::Write => TopicRoute::PERM_WRITE,
        }
    }
}

/// The kind of messages that a topic is for: its `message.type` attribute.
///
/// Apache's proxy rejects messages of other kinds. Brokers do not enforce the type, and 4.x brokers and the
/// embedded broker do not store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TopicMessageType {
    /// Messages without a delay or a transaction.
    Normal,
    /// Like `Normal`, but each message has a [sharding key](crate::Message::with_sharding_key).
    Fifo,
    /// Messages with a delay.
    Delay,
    /// Transactional messages.
    Transaction,
    /// All messages. Brokers need `enableMixedMessageType=true`.
    Mixed,
    /// Messages with a [priority](crate::Message::with_priority). There is one priority level per queue.
    /// Requires brokers of version 5.4.0 or later.
    Priority,
}

impl TopicMessageType {
    /// The change of attributes that sets this type (`AttributeParser`).
    pub(super) const fn attribute(self) -> &'static str {
        match self {
            Self::Normal => "+message.type=NORMAL",
            Self::Fifo => "+message.type=FIFO",
            Self::Delay => "+message.type=DELAY",
            Self::Transaction => "+message.type=TRANSACTION",
            Self::Mixed => "+message.type=MIXED",
            Self::Priority => "+message.type=PRIORITY",
        }
    }
}
