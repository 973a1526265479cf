//! The POP consumer.

mod acks;
mod batches;
mod choices;
mod embedded;
mod handlers;
mod memory;
mod order;
mod ordered_backlog;
mod outcomes;
mod prefetch;
mod refusals;
mod responses;
mod restarts;
mod run;
mod scripted;
mod shutdown;
mod stream;
