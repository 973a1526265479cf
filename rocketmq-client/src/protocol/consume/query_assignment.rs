//! Asking a broker which queues it would assign to a member, and how they are to be read. It changes nothing
//! at the broker.

use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Serialize};

use crate::{
    compatibility::Feature,
    protocol::{
        code,
        json::{JsonBody, null_as_default},
        operation::Operation,
    },
};

/// The body of the request (`QueryAssignmentRequestBody`). Its header has no fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueryAssignment {
    pub(crate) topic: String,
    pub(crate) consumer_group: String,
    pub(crate) client_id: String,
    pub(crate) strategy_name: String,
    pub(crate) message_model: String,
}

impl JsonBody for QueryAssignment {}

impl Header for QueryAssignment {
    fn write(&self, _: &mut Fields<'_>) {}
}

impl Operation for QueryAssignment {
    const CODE: Code = code::QUERY_ASSIGNMENT;
    const FEATURE: Option<&'static Feature> = Some(Feature::ASSIGNMENT);
    /// `None` if the broker assigns no queue.
    type Response = Option<RequestMode>;

    fn decode_response(response: &Command) -> Option<Self::Response> {
        let body = (response.code() == Code::SUCCESS).then(|| AssignedQueues::parse(response.body()))?;
        Some(body.ok()?.message_queue_assignments.first().map(|queue| queue.mode))
    }
}

/// How a group is to read a topic, as `mqadmin setConsumeMode` sets it (`MessageRequestMode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum RequestMode {
    Pull,
    Pop,
}

/// `QueryAssignmentResponseBody`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AssignedQueues {
    #[serde(default, deserialize_with = "null_as_default")]
    message_queue_assignments: Vec<AssignedQueue>,
}

impl JsonBody for AssignedQueues {}

#[derive(Serialize, Deserialize)]
struct AssignedQueue {
    mode: RequestMode,
}
