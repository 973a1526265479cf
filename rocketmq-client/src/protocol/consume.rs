//! The operations of consumers.

pub(crate) mod ack;
pub(crate) mod batch_ack;
pub(crate) mod check_filter;
pub(crate) mod consumer_list;
pub(crate) mod invisible_time;
pub(crate) mod lock_queues;
pub(crate) mod pop;
pub(crate) mod pull;
pub(crate) mod query_assignment;
pub(crate) mod receipt_handle;
pub(crate) mod send_back;
pub(crate) mod send_copy;
