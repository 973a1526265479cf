//! Listing, creating and deleting consumer groups.

use rocketmq_transport::{Excerpt, RequestDeadline};

use super::{
    brokers::BrokerSelection,
    error::AdminError,
    group_options::GroupOptions,
    handle::Admin,
    outcome::{BrokerCaller, BrokerOutcome, try_all},
    topic_broker::TopicBroker,
};
use crate::{
    compatibility::Feature,
    message::queue::RETRY_PREFIX,
    protocol::{
        admin::{
            consumer_connections::GetConsumerConnections,
            create_topic::CreateTopic,
            group_config::{CreateGroup, DeleteGroup, GetAllGroups},
        },
        json::JsonBody as _,
        route::{DEFAULT_TOPIC, TopicRoute},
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
    /// An existing retry topic with fewer queues than [`GroupOptions::retry_queues`] is enlarged first, because brokers would store retries
    /// in queues that nobody reads. That needs the permission to create topics. A broker that refuses it keeps the old settings.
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
        let targets = self.targets(brokers, deadline).await?;
        let retry_topic = &self.retry_topic(group, deadline).await?;
        let create = |broker: BrokerCaller| async move {
            if let Some(topic) = retry_topic.iter().find(|topic| *topic.name == *broker.name) {
                enlarge_retry_topic(&broker, group, topic, options.retry_queues).await?;
            }
            broker.call_with_body(&CreateGroup, body.clone()).await
        };
        Ok(self.fan_out(targets, deadline, create).await)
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

    /// The brokers that have the topic `%RETRY%<group>`.
    pub(crate) async fn retry_topic(
        &self,
        group: &str,
        deadline: RequestDeadline,
    ) -> Result<Vec<TopicBroker>, AdminError> {
        match self.route_until(&format!("{RETRY_PREFIX}{group}"), deadline).await {
            Err(AdminError::TopicNotFound(_) | AdminError::InvalidTopic(_)) => Ok(Vec::new()),
            route => Ok(route?.into_entries()),
        }
    }
}

/// Never removes queues, which may have messages.
async fn enlarge_retry_topic(
    broker: &BrokerCaller,
    group: &str,
    topic: &TopicBroker,
    queues: u32,
) -> Result<(), AdminError> {
    if topic.read_queues >= queues {
        return Ok(());
    }
    let queues = i32::try_from(queues.max(topic.write_queues)).unwrap_or(i32::MAX);
    let name = format!("{RETRY_PREFIX}{group}");
    let request = CreateTopic {
        topic: broker.admin.qualify(&name),
        default_topic: DEFAULT_TOPIC.into(),
        read_queue_nums: queues,
        write_queue_nums: queues,
        // As brokers create it. The permissions in the route also reflect those of the broker.
        perm: TopicRoute::PERM_READ | TopicRoute::PERM_WRITE,
        sys_flag: 0,
        order: false,
        attributes: None,
    };
    broker.call(&request).await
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
