//! Receiving messages: one folder for each kind of consumer, and beside them what they share.

mod error;
mod filter;
mod long_poll;
mod monitor;
mod pop;
mod pull;
mod route_watcher;
mod settings;
mod status;
mod window;

pub use self::{
    error::{ReceiveError, SettleError},
    filter::MessageFilter,
    pop::{
        Consumer, ConsumerBuilder, ConsumerReport, ConsumerShutdownReport, Delivery, FailureAction,
        HandlerError,
    },
    pull::{
        InvalidOffset, PullConsumer, PullConsumerBuilder, PullShutdownReport, PulledMessage, QueuePosition,
        UnackedMessage,
    },
    status::{BrokerStatus, ConsumerStatus},
};
