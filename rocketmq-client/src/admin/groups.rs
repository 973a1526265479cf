//! Listing, creating and deleting consumer groups.

use rocketmq_transport::{Excerpt, RequestDeadline};

use super::{
    brokers::BrokerSelection,
    error::AdminError,
    group_options::GroupOptions,
    handle::Admin,
    outcome::{BrokerCaller, BrokerOutcome, try_all},
};
use crate::{
    compatibility::Feature,
    protocol::{
        admin::{
            consumer_connections::GetConsumerConnections,
            group_config::{CreateGroup, DeleteGroup, GetAllGroups},
        },
        json::JsonBody as _,
    },
};

/// A consumer group in the list of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupListing {
    /// The name.
    pub name: String,
    /// The settings at this broker.
    pub options: GroupOptions,
    /// The ids of the members that are connected to this broker, in alphabetical order.
    pub member_ids: Vec<String>,
}

impl GroupListing {
    /// Whether brokers create this group for themselves or for Apache's tools.
    #[must_use]
    pub fn is_system(&self) -> bool {
        SYSTEM_GROUPS.contains(&&*self.name)
            || SYSTEM_PREFIXES.iter().any(|prefix| self.name.starts_with(prefix))
    }
}

impl Admin {
    /// Returns the consumer groups of each master of `brokers`, in alphabetical order. With a namespace, those of the client's namespace.
    /// It takes one request per group and broker, eight at a time.
    ///
    /// # Errors
    ///
    /// No name server has responded, a named broker has no master, or no broker has one.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn groups(
        &self,
        brokers: &BrokerSelection,
    ) -> Result<Vec<BrokerOutcome<Vec<GroupListing>>>, AdminError> {
        let deadline = RequestDeadline::after(self.timeout);
        Ok(self.fan_out(self.targets(brokers, deadline).await?, deadline, list).await)
    }

    /// Creates `group` at the masters of `brokers`. If it exists, it keeps its offsets, and its settings are replaced: those that
    /// `options` lacks, such as a retry policy, return to the broker's defaults.
    ///
    /// # Errors
    ///
    /// The name is invalid, or as for [`groups`](Self::groups). No broker was asked.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the brokers may create the group.
    pub async fn create_group(
        &self,
        group: &str,
        options: GroupOptions,
        brokers: &BrokerSelection,
    ) -> Result<Vec<BrokerOutcome<()>>, AdminError> {
        let body = &options.for_group(self.qualify_group(group)?).to_json();
        let deadline = RequestDeadline::after(self.timeout);
        let create =
            |broker: BrokerCaller| async move { broker.call_with_body(&CreateGroup, body.clone()).await };
        Ok(self.fan_out(self.targets(brokers, deadline).await?, deadline, create).await)
    }

    /// Deletes the settings and the offsets of `group` at the masters of `brokers`. It also succeeds at those that do not have the group.
    ///
    /// Stop its consumers first, because their requests create the group again. Its retry topics and dead letters stay;
    /// [`delete_topic`](Self::delete_topic) deletes them.
    ///
    /// # Errors
    ///
    /// The name is invalid, or as for [`groups`](Self::groups). No broker was asked.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some of the brokers may delete the group.
    pub async fn delete_group(
        &self,
        group: &str,
        brokers: &BrokerSelection,
    ) -> Result<Vec<BrokerOutcome<()>>, AdminError> {
        let group = &*self.qualify_group(group)?;
        let deadline = RequestDeadline::after(self.timeout);
        let delete = |broker: BrokerCaller| async move {
            let version = broker.version().await?;
            broker.call(&DeleteGroup { group }).await?;
            if let Err(reason) = version.require(Feature::OFFSET_DELETION) {
                tracing::warn!(target: "rocketmq::compatibility", broker = %Excerpt::name(&broker.name), group, %reason, "the offsets of a deleted group stay");
            }
            Ok(())
        };
        Ok(self.fan_out(self.targets(brokers, deadline).await?, deadline, delete).await)
    }
}

async fn list(broker: BrokerCaller) -> Result<Vec<GroupListing>, AdminError> {
    let (groups, broker) = (broker.call(&GetAllGroups).await?, &broker);
    let mut reads = Vec::new();
    for (group, settings) in &groups {
        let Some(name) = broker.admin.client.routes.namespace().strip(group) else { continue };
        reads.push(async move {
            let member_ids = broker.call(&GetConsumerConnections { group }).await?.member_ids();
            Ok(GroupListing { name: name.into_owned(), options: GroupOptions::of(settings), member_ids })
        });
    }
    let mut groups = try_all(reads).await?;
    groups.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    Ok(groups)
}

/// `SubscriptionGroupManager.init`.
const SYSTEM_GROUPS: [&str; 4] =
    ["CID_ONS-HTTP-PROXY", "FILTERSRV_CONSUMER", "SELF_TEST_C_GROUP", "TOOLS_CONSUMER"];
const SYSTEM_PREFIXES: [&str; 2] = ["CID_ONSAPI_", "CID_RMQ_SYS_"];
