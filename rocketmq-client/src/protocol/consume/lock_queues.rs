//! Locking queues for one client of a consumer group, and unlocking them.

use rocketmq_transport::{Code, Command, Fields, Header};
use serde::{Deserialize, Serialize};

use crate::protocol::{
    code,
    json::{JsonBody, QueueName, null_as_default},
    operation::Operation,
};

/// The body of both requests (`LockBatchRequestBody`, `UnlockBatchRequestBody`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LockQueues {
    pub(crate) client_id: String,
    pub(crate) consumer_group: String,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) mq_set: Vec<QueueName>,
    /// False: a master may ask its replicas, too.
    #[serde(default)]
    pub(crate) only_this_broker: bool,
}

/// The body of the response to a lock request (`LockBatchResponseBody`): the queues that are locked for the
/// client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockedQueues {
    #[serde(rename = "lockOKMQSet", default, deserialize_with = "null_as_default")]
    pub(crate) locked: Vec<QueueName>,
}

impl JsonBody for LockQueues {}

impl JsonBody for LockedQueues {}

/// The header of a request that takes or renews locks. A proxy passes it on to the broker of the first queue.
pub(crate) struct Lock;

impl Header for Lock {
    fn write(&self, _: &mut Fields<'_>) {}
}

impl Operation for Lock {
    const CODE: Code = code::LOCK_BATCH_MQ;
    type Response = LockedQueues;

    fn decode_response(response: &Command) -> Option<LockedQueues> {
        (response.code() == Code::SUCCESS).then(|| LockedQueues::parse(response.body()).ok())?
    }
}

/// The header of a request that releases locks. Locks held by other clients are not affected.
pub(crate) struct Unlock;

impl Header for Unlock {
    fn write(&self, _: &mut Fields<'_>) {}
}

impl Operation for Unlock {
    const CODE: Code = code::UNLOCK_BATCH_MQ;
    type Response = ();

    fn decode_response(response: &Command) -> Option<()> {
        (response.code() == Code::SUCCESS).then_some(())
    }
}
