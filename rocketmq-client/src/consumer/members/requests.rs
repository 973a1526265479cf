//! The optional requests with which a consumer learns about the other members of its group.

use bytes::Bytes;
use rocketmq_transport::Peer;

use crate::{
    cluster::requests::optional::optional_call,
    core::ClientCore,
    error::operation::OperationError,
    protocol::{
        admin::{reading::Reading, running_info::GetRunningInfo},
        consume::consumer_list::ConsumerGroup,
        operation,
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
/// A frozen member holds one of the broker's 16 admin threads for 10 s, and those threads also serve queue
/// locks. So ask one member at a time, and back off after a failure.
pub(crate) async fn ask(
    client: &ClientCore,
    server: &Peer,
    group: &str,
    id: &str,
) -> Result<Vec<Reading>, OperationError> {
    let request = GetRunningInfo { group: &client.routes.namespace().qualify(group), client_id: id };
    let info = operation::call(&client.transport, server, &request, Bytes::new(), optional_call()).await?;
    // A report that cannot be parsed proves nothing, and the next one would be no different.
    Ok(info.map(|info| Reading::reported(id, &info)).unwrap_or_default())
}
