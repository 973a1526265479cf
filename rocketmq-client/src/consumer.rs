//! Receiving messages: one folder for each kind of consumer, and beside them what they share.

mod error;
mod fetch;
mod filter;
mod group;
mod handler;
mod long_poll;
mod message_stream;
mod monitor;
mod pop;
mod pull;
mod retry;
mod route_watcher;
mod settings;
mod status;
mod window;

pub use self::{
    error::{ReceiveError, SettleError},
    fetch::{
        position::{InvalidOffset, QueuePosition},
        queue::UnackedMessage,
    },
    filter::MessageFilter,
    group::{
        Allocation, AllocationStrategy, GroupConsumer, GroupConsumerBuilder, GroupDelivery,
        GroupShutdownReport,
    },
    handler::{
        error::{FailureAction, HandlerError},
        report::{ConsumerReport, ConsumerShutdownReport},
    },
    pop::{Consumer, ConsumerBuilder, Delivery},
    pull::{PullConsumer, PullConsumerBuilder, PullShutdownReport, PulledMessage},
    status::{BrokerStatus, ConsumerStatus},
};
