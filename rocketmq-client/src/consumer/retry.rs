//! What becomes of a failed message, for all consumers: it comes again or becomes a dead letter, whatever a broker does with a send-back.

mod copy_brokers;
mod group_settings;
mod policy;
mod sender;

pub(super) use self::{
    policy::{DelayLimit, RetryPolicy},
    sender::{Destination, FailedMessage, RetrySender},
};
