//! Consumers, which receive messages. If in doubt, use a [`GroupConsumer`].
//!
//! - [`GroupConsumer`]: the members of a group divide the queues among themselves. Java push consumers can be
//!   members of the same group.
//! - [`PopConsumer`]: the members share every queue, and the broker distributes individual messages. It
//!   requires brokers of version 5.0 or later, and does not work behind the proxy.
//! - [`PullConsumer`]: the application chooses the queues and offsets. Work is not shared automatically.
//!
//! All three implement [`MessageConsumer`], and deliver each message at least once. `run` calls a handler for
//! each message, and the handler can return a [`HandlerError`] to choose between a retry and the dead-letter
//! queue. `receive` returns a delivery for the application to *settle*: to acknowledge, retry or dead-letter
//! it.

mod api;
mod delivery;
mod error;
mod fetch;
pub(crate) mod filter;
mod flow;
mod group;
mod long_poll;
pub(crate) mod members;
mod offsets;
mod pop;
mod pull;
mod route_watcher;
mod settings;
mod status;

pub use crate::{
    observe::load::{Bottleneck, ConsumerLoad, MessagePosition, MissingBroker},
    protocol::consume::pop::StartPosition,
};

pub use self::{
    api::{MessageConsumer, MessageDelivery},
    delivery::{
        handler::{
            error::{FailureAction, HandlerError},
            report::{ConsumerReport, ConsumerShutdownReport},
        },
        run_handle::RunHandle,
    },
    error::{ReceiveError, SettleError},
    filter::MessageFilter,
    group::{
        Allocation, AllocationStrategy, GroupConsumer, GroupConsumerBuilder, GroupDelivery,
        GroupShutdownReport, ReleasedQueue,
    },
    offsets::position::{InvalidOffset, QueuePosition},
    pop::{Delivery, PopConsumer, PopConsumerBuilder},
    pull::{PullConsumer, PullConsumerBuilder, PullShutdownReport, PulledMessage, UnackedMessage},
    status::snapshot::{BrokerStatus, ConsumerState, ConsumerStatus},
};
