//! An Apache RocketMQ client whose every failure says where it stopped, where the time went, and whether the broker may
//! have the message.
//!
//! A [`Producer`] sends each [`Message`] under one budget, for the route lookup, all attempts and the pauses between
//! them. A send returns a [`SendReceipt`] or a [`SendError`], which has
//!
//! - the stage that the send reached: [`SendError::stage`];
//! - the time spent in each stage: [`SendError::stage_clock`];
//! - whether a broker may have stored the message: [`SendError::certainty`];
//! - the attempts, each with its broker and its outcome: [`SendError::attempts`].
//!
//! # Examples
//!
//! ```no_run
//! use std::time::Duration;
//! use rocketmq_client::{Duplicates, Message, Producer, transport::Certainty};
//!
//! # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
//! let producer = Producer::builder("orders")
//!     .namesrv("10.0.0.1:9876;10.0.0.2:9876")
//!     .timeout(Duration::from_secs(2))
//!     .duplicates(Duplicates::Forbid)
//!     .build()?;
//! let message = Message::new("orders", "two apples").with_tag("fruit").with_keys(["order-17"]);
//! match producer.send(message).await {
//!     Ok(receipt) => println!("{} is at {}", receipt.message_id(), receipt.queue()),
//!     Err(error) if error.certainty() == Certainty::Unknown => println!("perhaps stored: {error}"),
//!     Err(error) => println!("not stored: {error}"),
//! }
//! producer.shutdown(Duration::from_secs(3)).await;
//! # Ok(())
//! # }
//! ```
//!
//! If the outcome of a send is unknown, it can be determined later: [`SendError::late_outcome`] waits for late
//! responses, and [`Producer::resolve_unknown`] queries the brokers.
//!
//! Several producers for the same name servers can share a [`Client`], with one connection to each broker.
//!
//! # Receiving
//!
//! | consumer | the members of a group |
//! |---|---|
//! | [`GroupConsumer`] | divide the queues, also with Java's push consumers. If in doubt, take this one. |
//! | [`Consumer`], also named [`PopConsumer`] | share each queue, message by message. It needs brokers of version 5.0 or later. |
//! | [`PullConsumer`] | do not share work: the application chooses queues and offsets. |
//!
//! [`MessageConsumer`] has what they have in common: handlers, batches, streams, pauses and the shutdown.
//!
//! # Features
//!
//! | feature | adds | default |
//! |---|---|---|
//! | `tls` | connections over TLS | yes |
//! | `socks5` | connections through SOCKS5 proxies: [`transport`]`::Socks5Connector` | no |
//! | `zstd` | sending bodies that are compressed with Zstandard: [`CompressionFormat`]`::Zstd` | no |
//! | `http-discovery` | the name servers from an HTTP server: [`ClientBuilder::namesrv_url`] | no |
//! | `metrics` | metrics of producers, consumers and requests, through the facade `metrics` | no |
//! | `serde` | settings from configuration files: `ClientConfig`, `ProducerConfig`, `ConsumerConfig`, `PullConsumerConfig`, `GroupConsumerConfig` | no |
//! | `embedded-broker` | a name server and a broker in memory, for demos and for tests of applications | no |
//! | `cli` | the command line `rmq`; includes all other features but `metrics` and `serde` | no |
//!
//! # Logs
//!
//! Each failed send writes one `warn` line with the target `rocketmq::request`. Of many similar failures at the same
//! peer, the first three get a line each. The others share one line, with their count and the last of them as a sample:
//! after a second, and then less and less often, up to every 32 s, while failures go on. Bodies, properties, keys and secrets are never part of logs, errors and `Debug` texts.

mod address;
mod admin;
mod client;
mod cluster;
mod compatibility;
mod config;
mod consumer;
mod core;
mod deprecated;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod doctor;
#[cfg(feature = "embedded-broker")]
mod embedded;
mod error;
mod message;
mod observe;
mod offsets;
mod producer;
mod protocol;
mod runtime;

pub use rocketmq_transport as transport;

pub use self::core::{
    ShutdownReport,
    inbound::transaction_checks::{TransactionState, UnconfirmedCommits},
};
pub use address::AddressMapError;
pub use admin::{
    Admin, AdminError, BrokerDescription, BrokerOutcome, BrokerRuntimeInfo, BrokerSelection, CheckedReset,
    DeadLetterFilter, FoundMessages, GroupAtBroker, GroupChange, GroupDescription, GroupListing,
    GroupOptions, GroupQueue, GroupSubscription, GroupUpdate, Listing, MemberDescription, MemberReport,
    MemberReset, QueuePage, QueueRange, QueueReset, ResendMode, ResentLetters, ResetCheckOptions, ResetPoint,
    ResetStatus, TopicBroker, TopicChange, TopicDeletion, TopicMessageType, TopicOptions, TopicPermission,
    TopicSettings, TopicUpdate, UncheckedReason,
};
pub use client::{Client, ClientBuilder};
pub use cluster::routes::{BrokerDefect, RouteError, RouteErrorKind, UnusableBroker};
pub use compatibility::UnsupportedFeature;
#[cfg(feature = "serde")]
pub use config::sections::{
    ClientConfig, ConsumerConfig, GroupConsumerConfig, ProducerConfig, PullConsumerConfig,
};
pub use consumer::{
    Allocation, AllocationStrategy, BrokerStatus, Consumer, ConsumerBuilder, ConsumerReport,
    ConsumerShutdownReport, ConsumerState, ConsumerStatus, Delivery, FailureAction, GroupConsumer,
    GroupConsumerBuilder, GroupDelivery, GroupShutdownReport, HandlerError, InvalidOffset, MessageConsumer,
    MessageDelivery, MessageFilter, PopConsumer, PopConsumerBuilder, PullConsumer, PullConsumerBuilder,
    PullShutdownReport, PulledMessage, QueuePosition, ReceiveError, SettleError, UnackedMessage,
};
pub use deprecated::*;
#[cfg(feature = "embedded-broker")]
pub use embedded::{
    AutoCreateTopics, EmbeddedBroker, EmbeddedBrokerBuilder, EmbeddedBrokerError, FaultSite, KnownClient,
    StoredMessage, TopicError,
};
pub use error::{
    build::BuildError,
    operation::{OperationError, PeerFailure},
};
pub use message::{
    Delay, Message, MessageError, MessageId, MessageIdError, OffsetMessageId,
    compression::{Compression, CompressionFormat},
    queue::MessageQueue,
    received::{CorruptMessage, CorruptMessageKind, ReceivedMessage, ReceivedMessageBuilder},
};
pub use offsets::{OffsetError, OffsetResults, OffsetStage, Offsets, OffsetsError, TimeBoundary};
pub use producer::{
    Attempt, AttemptPlan, AutoBatch, BatchLimits, BatchReceipt, Duplicates, LateOutcome, MessageLocation,
    MissingReply, OnewayReceipt, PausedKey, PendingSend, Producer, ProducerBuilder, RecallError,
    ReplyOptions, RequestError, Resolution, ResolveError, ResolveErrorKind, SendError, SendErrorKind,
    SendOptions, SendReceipt, SentBatch, StartError, StoredCopy, Transaction, UnknownMessage,
    WhenUnreachable,
};
pub use protocol::{consume::pop::StartPosition, produce::send::SendStatus};
