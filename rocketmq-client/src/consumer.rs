//! Receiving messages: one folder for each kind of consumer, and beside them what they share.

mod api;
mod depth;
mod error;
mod fetch;
mod filter;
mod group;
mod handler;
mod held;
mod long_poll;
mod message_stream;
mod monitor;
mod offset_store;
mod pop;
mod position;
mod pull;
mod retry;
mod route_watcher;
mod run;
mod settings;
mod source;
mod start;
mod status;
mod window;

pub use self::{
    api::{MessageConsumer, MessageDelivery},
    error::{ReceiveError, SettleError},
    filter::MessageFilter,
    group::{
        Allocation, AllocationStrategy, GroupConsumer, GroupConsumerBuilder, GroupDelivery,
        GroupShutdownReport,
    },
    handler::{
        error::{FailureAction, HandlerError},
        report::{ConsumerReport, ConsumerShutdownReport},
    },
    pop::{Consumer, ConsumerBuilder, Delivery, PopConsumer, PopConsumerBuilder},
    position::{InvalidOffset, QueuePosition},
    pull::{PullConsumer, PullConsumerBuilder, PullShutdownReport, PulledMessage, UnackedMessage},
    status::{BrokerStatus, ConsumerState, ConsumerStatus},
};
