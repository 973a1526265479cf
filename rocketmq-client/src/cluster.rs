//! Reaching the servers: name servers, routes, and repeated requests to a broker.

pub(crate) mod key_query;
pub(crate) mod message_copy;
pub(crate) mod name_server_list;
pub(crate) mod name_server_queries;
pub(crate) mod queue_offsets;
pub(crate) mod read_limits;
pub(crate) mod retry;
pub(crate) mod retry_queues;
pub(crate) mod routes;
