//! Pulling the messages of queues from an offset on, for pull consumers and group consumers.

pub(super) mod fetcher;
mod filter_check;
pub(super) mod moment;
pub(super) mod poll;
pub(super) mod position;
pub(super) mod pulled;
pub(super) mod queue;
mod read;
mod request;
pub(super) mod sink;
mod truncation;
mod unacked;
