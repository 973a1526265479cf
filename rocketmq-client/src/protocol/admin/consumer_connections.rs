//! What a broker knows about the members of a consumer group from their heartbeats.

use std::collections::{BTreeMap, BTreeSet};

use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Serialize};

use crate::protocol::{code, heartbeat::SubscriptionData, json::JsonBody, operation::Operation};

/// The header of the request (`GetConsumerConnectionListRequestHeader`).
#[derive(Debug)]
pub(crate) struct GetConsumerConnections<'a> {
    pub(crate) group: &'a str,
}

impl Header for GetConsumerConnections<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("consumerGroup", self.group);
    }
}

impl Operation for GetConsumerConnections<'_> {
    const CODE: Code = code::GET_CONSUMER_CONNECTION_LIST;
    /// Empty if the group has no members.
    type Response = ConsumerConnections;

    fn decode_response(response: &Command) -> Option<ConsumerConnections> {
        match response.code() {
            Code::SUCCESS => ConsumerConnections::parse(response.body()).ok(),
            code::CONSUMER_NOT_ONLINE => Some(ConsumerConnections::default()),
            _ => None,
        }
    }
}

/// The body of the response (`ConsumerConnection`). The topics, consume type, message model and start
/// position come from the latest heartbeat of any member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ConsumerConnections {
    pub(crate) connection_set: Vec<MemberConnection>,
    /// By topic, the subscription of the highest version. It outlives the member that has sent it.
    pub(crate) subscription_table: BTreeMap<String, SubscriptionData>,
    pub(crate) consume_type: String,
    pub(crate) message_model: String,
    pub(crate) consume_from_where: String,
}

impl ConsumerConnections {
    /// The ids of the members in alphabetical order, each once.
    pub(crate) fn member_ids(&self) -> Vec<String> {
        let ids: BTreeSet<_> = self.connection_set.iter().map(|member| &member.client_id).collect();
        ids.into_iter().cloned().collect()
    }
}

impl JsonBody for ConsumerConnections {}

/// One connection of a member (`Connection`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct MemberConnection {
    pub(crate) client_id: String,
    pub(crate) client_addr: String,
    pub(crate) language: String,
    /// The client's release, as an ordinal of `MQVersion`.
    pub(crate) version: i32,
}
