//! Managing topics and consumer groups, inspecting brokers, and finding messages.
//!
//! [`Client::admin`](crate::Client::admin) returns an [`Admin`] handle. The other types are its arguments and
//! results. A call to several brokers returns a [`BrokerOutcome`] for each, so one broker's failure does not
//! hide the other results.

mod brokers;
mod dead_letters;
mod delete_topic;
mod describe_cluster;
mod describe_group;
mod error;
mod find_messages;
mod group_description;
mod group_flow;
mod group_options;
pub(crate) mod groups;
mod handle;
mod listing;
pub(crate) mod outcome;
pub(crate) mod read_ahead;
mod read_queue;
mod recover;
mod resend;
pub(crate) mod reset;
mod stranded;
mod topic_broker;
mod topic_offsets;
mod topic_options;
pub(crate) mod topics;

pub use self::{
    brokers::BrokerSelection,
    dead_letters::DeadLetterFilter,
    delete_topic::{QueueRange, TopicDeletion},
    describe_cluster::{BrokerDescription, BrokerRuntimeInfo},
    error::AdminError,
    find_messages::FoundMessages,
    group_description::{
        DeadLetterCount, GroupAtBroker, GroupDescription, GroupQueue, GroupSubscription, MemberDescription,
        MemberReport,
    },
    group_flow::GroupFlow,
    group_options::{GroupChange, GroupOptions},
    groups::{GroupListing, GroupUpdate},
    handle::Admin,
    listing::Listing,
    outcome::BrokerOutcome,
    resend::{ResendMode, ResentLetters},
    reset::{
        CheckedReset, MemberReset, QueueReset, ResetCheckOptions, ResetPoint, ResetStatus, UncheckedReason,
    },
    topic_broker::TopicBroker,
    topic_options::{TopicChange, TopicMessageType, TopicOptions, TopicPermission, TopicSettings},
    topics::TopicUpdate,
};
pub use crate::{cluster::requests::queue_page::QueuePage, retry_topics::stranded::StrandedRetries};
