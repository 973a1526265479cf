//! Receiving messages.
//!
//! | consumer | the members of a group |
//! |---|---|
//! | [`GroupConsumer`] | divide the queues, also with Java's push consumers. If in doubt, take this one. |
//! | [`Consumer`], also named [`PopConsumer`] | share each queue, message by message. It needs brokers of version 5.0 or later, and no proxy. |
//! | [`PullConsumer`] | do not share work: the application chooses queues and offsets. |
//!
//! [`MessageConsumer`] has what they have in common. `run` calls a handler for each message, whose [`HandlerError`] chooses between a retry and a
//! dead letter. `receive` returns a delivery, which the application settles itself. Delivery is at-least-once.

mod api;
mod concurrency;
mod depth;
mod error;
mod fetch;
mod filter;
mod group;
mod handler;
mod held;
mod load;
mod long_poll;
mod lost_acks;
mod message_stream;
mod monitor;
mod offset_store;
mod pop;
mod position;
mod pull;
mod rate;
mod receive;
mod retry;
mod route_watcher;
mod run;
mod run_handle;
mod settings;
mod start;
mod status;
mod unreadable;
mod waiting_batches;
mod window;

pub use crate::{
    observe::load::{Bottleneck, ConsumerLoad, MessagePosition, MissingBroker},
    protocol::consume::pop::StartPosition,
};

pub use self::{
    api::{MessageConsumer, MessageDelivery},
    error::{ReceiveError, SettleError},
    filter::MessageFilter,
    group::{
        Allocation, AllocationStrategy, GroupConsumer, GroupConsumerBuilder, GroupDelivery,
        GroupShutdownReport, ReleasedQueue,
    },
    handler::{
        error::{FailureAction, HandlerError},
        report::{ConsumerReport, ConsumerShutdownReport},
    },
    pop::{Consumer, ConsumerBuilder, Delivery, PopConsumer, PopConsumerBuilder},
    position::{InvalidOffset, QueuePosition},
    pull::{PullConsumer, PullConsumerBuilder, PullShutdownReport, PulledMessage, UnackedMessage},
    run_handle::RunHandle,
    status::{BrokerStatus, ConsumerState, ConsumerStatus},
};
