//! Retries and dead letters, for all consumers.
//!
//! [`RetryPolicy`] chooses between the two, and sets the delay. [`RetrySender`] then stores the message at
//! one of the brokers that `copy_brokers` lists. Only then may the consumer ack the message or commit past
//! it.

mod copy_brokers;
mod policy;
mod reason;
mod sender;

pub(crate) use self::{
    policy::{DelayLimit, RetryPolicy},
    reason::{FailureKind, FailureReason},
    sender::{Destination, RetrySender},
};
