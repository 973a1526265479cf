//! An Apache RocketMQ client whose every failure says where it stopped, where the time went, and whether the broker may
//! have the message.
//!
//! A [`Client`] holds the connections to one cluster, and makes producers and consumers:
//!
//! ```no_run
//! use std::{error::Error, num::NonZeroUsize};
//! use rocketmq_client::{Client, HandlerError, Message, MessageFilter, ReceivedMessage};
//!
//! /// `Ok` acks the message. After an error it is delivered again, and in the end becomes a dead letter.
//! async fn bill(order: ReceivedMessage) -> Result<(), HandlerError> {
//!     println!("{}", str::from_utf8(order.body())?);
//!     Ok(())
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn Error>> {
//!     let client = Client::builder().namesrv("127.0.0.1:9876").build()?;
//!
//!     let producer = client.producer("shop").build()?;
//!     producer.send(Message::new("orders", "two apples")).await?;
//!
//!     let consumer = client.group_consumer("billing").subscribe("orders", MessageFilter::All).build()?;
//!     consumer.spawn(NonZeroUsize::try_from(16)?, bill).await?;
//!     Ok(())
//! }
//! ```
//!
//! # What a service needs
//!
//! | to | use |
//! |---|---|
//! | connect, and [shut down](Client::shutdown) | [`Client`] |
//! | send | [`Producer`], [`Message`] |
//! | know whether a failed send was stored | [`SendError`], [`Certainty`], [`Stage`] |
//! | receive | [`GroupConsumer`], [`MessageFilter`], [`QueuePosition`] |
//! | write a handler | [`ReceivedMessage`], [`HandlerError`] |
//! | answer a health check | [`ConsumerStatus`] |
//! | test without a cluster | `testing::EmbeddedBroker`, with the feature `embedded-broker` |
//!
//! The guide, in the repository's folder `docs`, has a page for each task. Tools also use [`Offsets`] and [`Admin`].
//! The items of all modules can also be imported from the root of the crate.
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
//! | `opentelemetry` | traces that continue from a send to its handler: [`ClientBuilder`]`::opentelemetry` | no |
//! | `serde` | settings from configuration files: [`config`] | no |
//! | `embedded-broker` | a name server and a broker in memory, for demos and for tests of applications | no |
//! | `cli` | the command line `rmq`; includes all other features but `metrics` and `opentelemetry` | no |
//!
//! # Logs
//!
//! Each failed send writes one `warn` line with the target `rocketmq::request`. Of many similar failures at the same
//! peer, the first three get a line each. The others share one line, with their count and the last of them as a sample:
//! after a second, and then less and less often, up to every 32 s, while failures go on. Bodies, properties, keys and secrets are never part of logs, errors and `Debug` texts.

#![warn(clippy::disallowed_methods)]

mod address;
pub mod admin;
mod client;
pub mod cluster;
mod compatibility;
pub mod config;
pub mod consumer;
mod core;
mod deprecated;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod doctor;
#[cfg(feature = "embedded-broker")]
mod embedded;
pub mod error;
pub mod message;
mod observe;
pub mod offsets;
pub mod producer;
mod protocol;
mod runtime;

/// A name server and brokers in memory, for tests of an application (feature `embedded-broker`).
///
/// [`EmbeddedBroker`] speaks the protocol of the real servers on loopback ports. Each of its servers can be stopped, frozen or given
/// faults. A handler alone needs no broker: [`ReceivedMessage::builder`] makes its argument.
#[cfg(feature = "embedded-broker")]
pub mod testing {
    pub use crate::embedded::{
        AutoCreateTopics, EmbeddedBroker, EmbeddedBrokerBuilder, EmbeddedBrokerError, FaultSite, KnownClient,
        StoredMessage, TopicError,
    };
}

pub use rocketmq_transport as transport;

#[cfg(feature = "serde")]
pub use self::config::*;
#[cfg(rocketmq_simulation)]
#[doc(hidden)]
pub use self::runtime::system::simulated::SimulatedSystem;
#[cfg(feature = "embedded-broker")]
pub use self::testing::*;
pub use self::{
    admin::*,
    client::{Client, ClientBuilder},
    cluster::*,
    consumer::*,
    core::ShutdownReport,
    deprecated::*,
    error::*,
    message::*,
    offsets::*,
    producer::*,
};
