//! The settings that a broker has for consumer groups. A proxy serves neither request.

use std::collections::BTreeMap;

use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Serialize};

use crate::protocol::{code, json::JsonBody, operation::Operation};

/// The settings of a group (`SubscriptionGroupConfig`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SubscriptionGroup {
    /// Without retry queues, a broker confirms the messages that are sent back, and discards them.
    pub(crate) retry_queue_nums: i32,
}

impl JsonBody for SubscriptionGroup {}

/// Asks for the settings of one group (`GetSubscriptionGroupConfigRequestHeader`). A broker that creates groups by itself does so for this
/// request, too.
#[derive(Debug)]
pub(crate) struct GetGroup<'a> {
    pub(crate) group: &'a str,
}

impl Header for GetGroup<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("group", self.group);
    }
}

impl Operation for GetGroup<'_> {
    const CODE: Code = code::GET_SUBSCRIPTIONGROUP_CONFIG;
    type Response = SubscriptionGroup;

    fn decode_response(response: &Command) -> Option<SubscriptionGroup> {
        (response.code() == Code::SUCCESS).then(|| SubscriptionGroup::parse(response.body()).ok())?
    }
}

/// Asks for the settings of all groups.
#[derive(Debug)]
pub(crate) struct GetAllGroups;

impl Header for GetAllGroups {
    fn write(&self, _: &mut Fields<'_>) {}
}

impl Operation for GetAllGroups {
    const CODE: Code = code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG;
    /// By name.
    type Response = BTreeMap<String, SubscriptionGroup>;

    fn decode_response(response: &Command) -> Option<Self::Response> {
        let all = (response.code() == Code::SUCCESS).then(|| AllGroups::parse(response.body()))?;
        Some(all.ok()?.subscription_group_table)
    }
}

/// `SubscriptionGroupWrapper`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AllGroups {
    subscription_group_table: BTreeMap<String, SubscriptionGroup>,
}

impl JsonBody for AllGroups {}
