//! Requests to brokers that several roles share, and their retries.

pub(crate) mod key_query;
pub(crate) mod log_position;
pub(crate) mod message_copy;
pub(crate) mod optional;
pub(crate) mod queue_offsets;
pub(crate) mod queue_page;
pub(crate) mod retry;
pub(crate) mod retry_queues;
pub(crate) mod topic_offsets;
