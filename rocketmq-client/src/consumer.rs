//! Receiving messages.
//!
//! | consumer | the members of a group |
//! |---|---|
//! | [`GroupConsumer`] | divide the queues, also with Java's push consumers. If in doubt, take this one. |
//! | [`PopConsumer`] | share each queue, message by message. It needs brokers of version 5.0 or later, and no proxy. |
//! | [`PullConsumer`] | do not share work: the application chooses queues and offsets. |
//!
//! [`MessageConsumer`] has what they have in common. `run` calls a handler for each message, whose [`HandlerError`] chooses between a retry and a
//! dead letter. `receive` returns a delivery, which the application settles itself. Delivery is at-least-once.

mod api;
mod delivery;
mod error;
mod fetch;
mod filter;
mod flow;
mod group;
mod long_poll;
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

// The earlier names. Unlike type aliases, re-exports remain structs for cargo-semver-checks.
#[doc(no_inline)]
pub use self::{PopConsumer as Consumer, PopConsumerBuilder as ConsumerBuilder};
