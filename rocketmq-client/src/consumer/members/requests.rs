//! The optional requests with which a consumer learns about the other members of its group.

use std::time::Duration;

use bytes::Bytes;
use rocketmq_transport::{Peer, RequestDeadline};

use crate::{
    cluster::requests::optional::{is_unanswered, optional_call},
    core::ClientCore,
    error::operation::OperationError,
    protocol::{
        admin::{read_settings::ReadSettings, running_info::GetRunningInfo},
        code,
        consume::consumer_list::ConsumerGroup,
        operation::{self, Operation, exchange},
    },
};

/// Asks `server` for the ids of the members of `group`, whose name lacks the namespace.
pub(crate) async fn list(
    client: &ClientCore,
    server: &Peer,
    group: &str,
) -> Result<Vec<String>, OperationError> {
    let request = ConsumerGroup { group: client.routes.namespace().qualify(group) };
    operation::call(&client.transport, server, &request, Bytes::new(), optional_call()).await
}

/// Asks the member `id` of `group` how it reads its topics, through a `server` that lists it.
///
/// A frozen member holds one of the broker's 16 admin threads for the [`FORWARD_TIME`], and those threads
/// also serve queue locks. So this waits until the thread is free again. Ask one member at a time, and back
/// off after a failure.
pub(crate) async fn ask(
    client: &ClientCore,
    server: &Peer,
    group: &str,
    id: &str,
) -> Result<Vec<ReadSettings>, NoAnswer> {
    let request = GetRunningInfo { group: &client.routes.namespace().qualify(group), client_id: id };
    let mut options = optional_call();
    options.deadline = RequestDeadline::after(QUESTION_TIMEOUT);
    let completed = exchange(&client.transport, server, request.request(Bytes::new()), options).await;
    let response = completed.map_err(OperationError::from)?.response;
    let info = operation::read::<GetRunningInfo<'_>>(&response).map_err(OperationError::from)?;
    if response.body().is_empty() {
        return Err(NoAnswer::Empty);
    }
    // A report that cannot be parsed proves nothing, and the next one would be no different.
    Ok(info.map(|info| ReadSettings::reported(id, &info)).unwrap_or_default())
}

/// Why a question has brought no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoAnswer {
    #[error("the member has not responded to the broker")]
    Frozen,
    #[error("the server has not responded")]
    Ignored,
    /// Go's members respond like this for some seconds after their first message.
    #[error("the response is empty")]
    Empty,
    #[error(transparent)]
    Failed(OperationError),
}

impl From<OperationError> for NoAnswer {
    fn from(error: OperationError) -> Self {
        match error {
            OperationError::Answer { code: code::CONSUME_MSG_TIMEOUT, .. } => Self::Frozen,
            error if is_unanswered(&error) => Self::Ignored,
            error => Self::Failed(error),
        }
    }
}

/// How long a broker waits for a member's response (`Broker2Client`).
pub(super) const FORWARD_TIME: Duration = Duration::from_secs(10);
/// It allows for a wait in the queue of the broker's admin threads.
const QUESTION_TIMEOUT: Duration = FORWARD_TIME.saturating_add(Duration::from_secs(6));
