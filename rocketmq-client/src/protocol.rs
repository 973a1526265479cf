//! The protocol of brokers and name servers: codes, typed headers and bodies.
//!
//! An operation has one file, with its request and its response. Both can be written and read.

pub(crate) mod ack;
pub(crate) mod batch_ack;
pub(crate) mod check_filter;
pub(crate) mod check_transaction;
pub(crate) mod cluster_info;
pub(crate) mod code;
pub(crate) mod commit_offset;
pub(crate) mod committed_offset;
pub(crate) mod consumer_list;
pub(crate) mod create_topic;
pub(crate) mod end_transaction;
pub(crate) mod header;
pub(crate) mod heartbeat;
pub(crate) mod invisible_time;
pub(crate) mod java_hash;
pub(crate) mod json;
pub(crate) mod offset;
pub(crate) mod pop;
pub(crate) mod pull;
pub(crate) mod push_reply;
pub(crate) mod query;
pub(crate) mod queue_name;
pub(crate) mod recall;
pub(crate) mod receipt_handle;
pub(crate) mod reset_offset;
pub(crate) mod route;
pub(crate) mod send;
pub(crate) mod send_back;
#[cfg(any(test, feature = "embedded-broker"))]
pub(crate) mod served;
pub(crate) mod static_topic;
pub(crate) mod status;
pub(crate) mod stored;
pub(crate) mod topic_list;

#[cfg(test)]
mod tests;
