//! Reading and changing consumer group settings on a broker. Proxies support none of these requests.

use std::collections::BTreeMap;

use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{
    compatibility::Feature,
    protocol::{code, json::JsonBody, operation::Operation},
};

/// The settings of a group (`SubscriptionGroupConfig`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SubscriptionGroup {
    pub(crate) group_name: String,
    pub(crate) consume_enable: bool,
    pub(crate) consume_broadcast_enable: bool,
    /// Since 5.0.
    pub(crate) consume_message_orderly: bool,
    pub(crate) retry_max_times: i32,
    /// Without retry queues, a broker confirms the messages that are sent back, and discards them.
    pub(crate) retry_queue_nums: i32,
    /// The settings that this client does not use, such as the retry policy. A change has to send them back.
    #[serde(flatten)]
    pub(crate) others: Map<String, Value>,
}

/// The defaults of brokers.
impl Default for SubscriptionGroup {
    fn default() -> Self {
        Self {
            group_name: String::new(),
            consume_enable: true,
            consume_broadcast_enable: true,
            consume_message_orderly: false,
            retry_max_times: 16,
            retry_queue_nums: 1,
            others: Map::new(),
        }
    }
}

impl JsonBody for SubscriptionGroup {}

/// Creates a group, or replaces its settings. The body is a [`SubscriptionGroup`].
#[derive(Debug)]
pub(crate) struct CreateGroup;

impl Header for CreateGroup {
    fn write(&self, _: &mut Fields<'_>) {}
}

impl Operation for CreateGroup {
    const CODE: Code = code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
    type Response = ();

    fn decode_response(response: &Command) -> Option<Self::Response> {
        (response.code() == Code::SUCCESS).then_some(())
    }
}

/// Deletes a group with its offsets (`DeleteSubscriptionGroupRequestHeader`).
#[derive(Debug)]
pub(crate) struct DeleteGroup<'a> {
    pub(crate) group: &'a str,
}

impl Header for DeleteGroup<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("groupName", self.group);
        // 5.x and 4.x brokers use different names for this field.
        fields.bool("cleanOffset", true);
        fields.bool("removeOffset", true);
    }
}

impl Operation for DeleteGroup<'_> {
    const CODE: Code = code::DELETE_SUBSCRIPTIONGROUP;
    type Response = ();

    fn decode_response(response: &Command) -> Option<Self::Response> {
        (response.code() == Code::SUCCESS).then_some(())
    }
}

/// Asks for the settings of one group (`GetSubscriptionGroupConfigRequestHeader`). A broker that auto-creates
/// groups also creates one for this request.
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
    const FEATURE: Option<&'static Feature> = Some(Feature::GROUP_SETTINGS);
    type Response = SubscriptionGroup;

    #[inline]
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

    #[inline]
    fn decode_response(response: &Command) -> Option<Self::Response> {
        let all = (response.code() == Code::SUCCESS).then(|| AllGroups::parse(response.body()))?;
        Some(all.ok()?.subscription_group_table)
    }
}

/// `SubscriptionGroupWrapper`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AllGroups {
    pub(crate) subscription_group_table: BTreeMap<String, SubscriptionGroup>,
}

impl JsonBody for AllGroups {}
