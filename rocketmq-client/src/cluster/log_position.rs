//! Whether a broker has a received message at the position that the message names.
//!
//! A send-back copies whatever is at a position in the broker's log. But the position in a received message can be one in another file, as
//! for a compacted topic, or one in the log of another server. Nothing in the message tells, so the broker is asked for the record.

use bytes::Bytes;
use rocketmq_transport::{CallOptions, Peer, Transport};

use crate::{
    error::operation::OperationError,
    message::{namespace::Namespace, received::ReceivedMessage, stored::StoredRecord},
    protocol::{admin::view_message::ViewMessage, operation},
};

/// Whether the log of the broker at `peer` has `message`, and nothing else, in the record at its position. The proxy and access control may
/// refuse the request. Cancel safe.
pub(crate) async fn is_at_its_position(
    transport: &Transport,
    peer: &Peer,
    message: &ReceivedMessage,
    namespace: &Namespace,
    options: CallOptions,
) -> Result<bool, OperationError> {
    let topic = namespace.qualify(message.queue().topic());
    let view = ViewMessage { topic: &topic, log_offset: message.log_offset() };
    // The response has a whole message, which no receipt may wait for.
    let record = operation::call(&transport.bulk(), peer, &view, Bytes::new(), options).await?;
    Ok(StoredRecord::decode(&record).is_ok_and(|record| message.is_stored_as(&record)))
}
