//! Internals that the library shares with `rmq`, which is compiled as a separate crate. Not part of the
//! stable API.

pub mod copies;
pub mod decoding;
mod groups;
pub mod json;
pub mod moves;
mod ordered_sender;
mod placed_message;
pub(crate) mod protocol;
pub mod retries;
pub mod retry_queue;
mod running_members;
mod scan;
pub mod table;
pub mod templates;
pub mod track;
pub mod wrap;

pub use std::sync::MutexGuard;
use std::time::Duration;

use rocketmq_transport::PeerError;

pub use self::{
    groups::{GroupList, has_group, list_groups, overwrite_offsets, queue_reset},
    ordered_sender::{OrderedSender, SharedWindow, may_be_too_large},
    placed_message::{PlacedMessage, keep_stored_bodies},
    running_members::{ConsumerKind, MemberKind, RunningMembers},
    scan::{ReadAhead, is_filtered_exactly, scan},
};
use crate::{
    admin::{Admin, AdminError, BrokerOutcome, FoundMessages},
    client::Client,
    cluster::name_servers::list,
    compatibility::Feature,
    observe::command,
    offsets::Offsets,
    producer::ProducerBuilder,
    protocol::consume::pull,
    runtime::sync,
};

/// The remark with which a broker refuses to let another group pull a retry topic.
pub const FOREIGN_RETRY_TOPIC: &str = pull::FOREIGN_RETRY_TOPIC;

/// The entries of a `list` of name servers, each as `host:port` or `dns://host:port`.
///
/// # Errors
///
/// The first invalid entry.
pub fn name_server_entries(list: &str) -> Result<Vec<String>, PeerError> {
    Ok(list::parse(list)?.iter().map(ToString::to_string).collect())
}

/// The library's mutex, which ignores poisoning.
#[derive(Debug)]
pub struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock()
    }

    pub fn into_inner(self) -> T {
        self.0.into_inner()
    }
}

/// Makes the timeout of `offsets` restart for a broker whenever that returns an offset. A call may then use
/// all of the client's limit.
pub fn stepwise(mut offsets: Offsets) -> Offsets {
    offsets.limits.restarts = true;
    offsets.limits.concurrency = offsets.client.reads.max();
    offsets
}

/// Makes every send wait for a broker that is down, however long the outage has lasted. A pool that reads a
/// file would otherwise use up its input.
pub const fn waiting_out_outages(mut builder: ProducerBuilder) -> ProducerBuilder {
    builder.has_breaker = false;
    builder
}

/// Like [`Admin::messages_by_key`], but expects older matches to be no larger than the latest ones. If they
/// exceed a frame, the connection closes, so the client must have no other requests in flight.
pub async fn messages_by_key_in_large_steps(
    admin: &Admin,
    topic: &str,
    key: &str,
) -> Result<Vec<BrokerOutcome<FoundMessages>>, AdminError> {
    admin.find_key(topic, key, true).await
}

/// Fills in the placeholders, such as `TOPIC`, of each `rmq` command that `text` quotes in backticks.
pub fn fill_all(text: &str, values: &[(&str, Option<&str>)]) -> String {
    command::fill_all(text, values)
}

/// Applies `change` to each `rmq` command that `text` quotes in backticks.
pub fn map_commands(text: &str, change: impl Fn(&str) -> String) -> String {
    command::map_commands(text, change)
}

/// Asks the other members of `group` at the brokers of `topics` how they read.
pub async fn running_members(client: &Client, group: &str, topics: &[String]) -> RunningMembers {
    RunningMembers::ask(&client.0, group, topics).await
}

/// The ids of the other members of `group` that the brokers of `topics` list in time.
pub async fn other_members(
    client: &Client,
    group: &str,
    topics: &[String],
    timeout: Duration,
) -> Vec<String> {
    running_members::list(&client.0, group, topics, timeout).await.into_keys().collect()
}

/// The version-dependent broker features that `rmq doctor` reports, each with the release that introduced it.
pub fn broker_features() -> impl Iterator<Item = (&'static str, String)> {
    Feature::ALL.iter().map(|feature| (feature.name, feature.since.to_string()))
}
