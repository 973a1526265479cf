//! Topic routes, and the errors of route lookups.
//!
//! A topic's route lists its brokers and queues. The client fetches routes from the name servers and caches
//! them. An operation that finds no usable route fails with a [`RouteError`] as its cause.

pub(crate) mod address_check;
pub(crate) mod broker_windows;
pub(crate) mod dropped;
pub(crate) mod key_query;
pub(crate) mod latency;
pub(crate) mod load_shedding;
pub(crate) mod log_position;
pub(crate) mod message_copy;
pub(crate) mod name_server_list;
pub(crate) mod name_server_queries;
pub(crate) mod optional;
pub(crate) mod queue_offsets;
pub(crate) mod read_limits;
pub(crate) mod retry;
pub(crate) mod retry_queues;
pub(crate) mod routes;
pub(crate) mod send_window;
pub(crate) mod time_limit;

pub use self::routes::{BrokerDefect, RouteError, RouteErrorKind, UnusableBroker};
