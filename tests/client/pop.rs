//! The POP consumer.

mod acks;
mod batches;
mod choices;
pub(crate) mod embedded;
mod handlers;
mod memory;
mod old_names;
mod order;
mod ordered_backlog;
mod outcomes;
mod prefetch;
mod responses;
mod run;
pub(crate) mod scenarios;
pub(crate) mod scripted;
mod shutdown;
mod stream;
