//! Listing the clients of a consumer group, and the notification that they have changed.

use std::borrow::Cow;

use rocketmq_transport::{Code, Command, FieldError, Fields, Header};
use serde::{Deserialize, Serialize};

use crate::protocol::{
    code,
    json::JsonBody,
    operation::{DecodeHeader, Operation},
};

/// The header of the request (`GetConsumerListByGroupRequestHeader`) and of the notification
/// (`NotifyConsumerIdsChangedRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConsumerGroup<'a> {
    pub(crate) group: Cow<'a, str>,
}

impl DecodeHeader for ConsumerGroup<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        Ok(Self { group: Cow::Owned(command.require("consumerGroup")?) })
    }
}

impl Header for ConsumerGroup<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("consumerGroup", &self.group);
    }
}

impl Operation for ConsumerGroup<'_> {
    const CODE: Code = code::GET_CONSUMER_LIST_BY_GROUP;
    /// The client ids of the members.
    type Response = Vec<String>;

    fn decode_response(response: &Command) -> Option<Vec<String>> {
        match response.code() {
            Code::SUCCESS => Some(ConsumerList::parse(response.body()).ok()?.consumer_id_list),
            Code::SYSTEM_ERROR if response.remark()?.starts_with(NO_MEMBERS) => Some(Vec::new()),
            _ => None,
        }
    }
}

/// The body of the response (`GetConsumerListByGroupResponseBody`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConsumerList {
    pub(crate) consumer_id_list: Vec<String>,
}

impl JsonBody for ConsumerList {}

/// The start of the remark about an empty group, which brokers report as an error
/// (`ConsumerManageProcessor`).
pub(crate) const NO_MEMBERS: &str = "no consumer for this group";
