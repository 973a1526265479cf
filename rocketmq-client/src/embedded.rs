//! A name server and brokers in memory, on loopback ports.
//!
//! Each file uses only files below it:
//!
//! - `builder`: settings, and starting the servers
//! - `outages`: stopping and freezing individual servers
//! - `consumption`: waiting until a group has consumed a topic
//! - `broker`: the other public methods of a running broker
//! - `server`: one listening server
//! - `handlers`: dispatch by request code
//! - `handlers/…`: one file per subject, with one function per operation
//! - `redelivery`: the task that redelivers unacknowledged messages
//! - `schedule`: the task that delivers delayed messages
//! - `state`, `state/…`: topics, messages, offsets, deliveries, clients and locks
//! - `access`, `faults`, `error`, `refusal`: access control, fault scripts and errors
//! - `known_client`, `stored_message`: values returned to the application

mod access;
mod broker;
mod builder;
mod consumption;
mod error;
mod faults;
mod handlers;
mod known_client;
mod outages;
mod redelivery;
mod refusal;
mod schedule;
mod server;
mod state;
mod stored_message;
#[cfg(test)]
mod tests;

pub use self::{
    broker::EmbeddedBroker,
    builder::EmbeddedBrokerBuilder,
    error::{EmbeddedBrokerError, TopicError},
    faults::FaultSite,
    known_client::KnownClient,
    state::topic::AutoCreateTopics,
    stored_message::StoredMessage,
};
