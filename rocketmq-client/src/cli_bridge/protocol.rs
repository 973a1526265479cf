//! The operations and statuses that only `rmq` uses. Codes have their Java names.

pub(crate) mod delayed;
pub(crate) mod producer_connections;

use rocketmq_transport::Code;

/// A member has not responded to a request that the broker has passed on.
pub(crate) const CONSUME_MSG_TIMEOUT: Code = Code(207);
