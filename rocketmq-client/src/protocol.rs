//! The protocol of brokers and name servers: codes, typed headers and bodies.
//!
//! An operation has one file, with its request and its response. Both can be written and read.

pub(crate) mod admin;
pub(crate) mod code;
pub(crate) mod consume;
pub(crate) mod heartbeat;
pub(crate) mod java_hash;
pub(crate) mod json;
pub(crate) mod offsets;
pub(crate) mod operation;
pub(crate) mod produce;
pub(crate) mod queue_map;
pub(crate) mod route;
#[cfg(any(test, feature = "embedded-broker"))]
pub(crate) mod served;
pub(crate) mod static_topic;
pub(crate) mod status;

#[cfg(test)]
mod tests;
