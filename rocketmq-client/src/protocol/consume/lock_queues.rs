//! Locking queues for one client of a consumer group, and unlocking them.

use serde::{Deserialize, Serialize};

use crate::protocol::json::{JsonBody, QueueName, null_as_default};

/// The body of both requests (`LockBatchRequestBody`, `UnlockBatchRequestBody`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LockQueues {
    pub(crate) client_id: String,
    pub(crate) consumer_group: String,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) mq_set: Vec<QueueName>,
}

/// The body of the response to a lock request (`LockBatchResponseBody`): the queues that are locked for the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockedQueues {
    #[serde(rename = "lockOKMQSet")]
    pub(crate) locked: Vec<QueueName>,
}

impl JsonBody for LockQueues {}

impl JsonBody for LockedQueues {}
