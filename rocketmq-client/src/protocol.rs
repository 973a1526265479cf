//! The protocol of brokers and name servers: codes, typed headers and bodies.
//!
//! Each operation has one file, which defines its request and its response. Where the embedded broker serves
//! the operation, both can be encoded and decoded. Names in parentheses refer to Apache RocketMQ's Java
//! source.
//!
//! Frames and headers are described in `rocketmq_transport::codec`. `protocol/java.md` lists how this client
//! differs from Java's on the wire, and why.

pub(crate) mod admin;
pub(crate) mod code;
pub(crate) mod consume;
pub(crate) mod heartbeat;
pub(crate) mod json;
pub(crate) mod offsets;
pub(crate) mod operation;
pub(crate) mod produce;
pub(crate) mod proxy;
pub(crate) mod queue_map;
pub(crate) mod route;
#[cfg(any(test, feature = "embedded-broker"))]
pub(crate) mod served;
pub(crate) mod static_topic;
pub(crate) mod status;

#[cfg(test)]
mod tests;
