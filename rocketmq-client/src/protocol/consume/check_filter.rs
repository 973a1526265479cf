//! Asking a broker whether it supports a filter.

use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Serialize};

use crate::protocol::{code, heartbeat::SubscriptionData, json::JsonBody, operation::Operation};

/// The body of the request (`CheckClientRequestBody`). Its header has no fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CheckFilter {
    pub(crate) client_id: String,
    pub(crate) group: String,
    pub(crate) subscription_data: SubscriptionData,
}

impl JsonBody for CheckFilter {}

impl Header for CheckFilter {
    fn write(&self, _: &mut Fields<'_>) {}
}

impl Operation for CheckFilter {
    const CODE: Code = code::CHECK_CLIENT_CONFIG;
    type Response = ();

    fn decode_response(response: &Command) -> Option<()> {
        (response.code() == Code::SUCCESS).then_some(())
    }
}
