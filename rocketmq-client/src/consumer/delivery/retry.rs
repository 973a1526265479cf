//! What becomes of a failed message, for all consumers: it comes again or becomes a dead letter.
//!
//! [`RetryPolicy`] chooses between the two, and the delay. [`RetrySender`] then stores the message at one of the brokers that `copy_brokers`
//! lists. Only after that may the consumer pass its offset or ack it.

mod copy_brokers;
mod policy;
mod sender;

pub(crate) use self::{
    policy::{DelayLimit, RetryPolicy},
    sender::{Destination, RetrySender},
};
