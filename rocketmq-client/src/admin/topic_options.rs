//! The settings of a topic.

use std::num::NonZeroU16;

use crate::protocol::route::TopicRoute;

/// The settings of a new topic. A number of queues can be used instead, if the topic is to be read and written.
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
    /// The kind of messages that the topic is for. Default `None`: a new topic is [`Normal`](TopicMessageType::Normal), and an existing
    /// one keeps its type.
    pub message_type: Option<TopicMessageType>,
}

impl From<NonZeroU16> for TopicOptions {
    fn from(queues: NonZeroU16) -> Self {
        Self { queues, permission: TopicPermission::default(), message_type: None }
    }
}

/// What clients may do with a topic. Clients follow it, and brokers do not check it: a client that has an older route can still send.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopicPermission {
    /// Send and receive messages. Default.
    #[default]
    ReadWrite,
    /// Receive the messages that the topic has.
    Read,
    /// Send messages.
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

/// The kind of messages that a topic is for: its attribute `message.type`.
///
/// Apache's proxy refuses other messages. Brokers do not check it, and version 4 and the embedded broker do not store it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TopicMessageType {
    /// Messages without a delay or a transaction.
    Normal,
    /// The same, each with a [sharding key](crate::Message::with_sharding_key).
    Fifo,
    /// Messages with a delay.
    Delay,
    /// Messages of transactions.
    Transaction,
    /// All messages. Brokers need `enableMixedMessageType=true`.
    Mixed,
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
        }
    }
}
