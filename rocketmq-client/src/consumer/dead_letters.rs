//! Messages that were delivered too often.

use std::borrow::Cow;

use rocketmq_transport::RequestDeadline;

use super::{lease::LeasedRecord, settle::Settler};
use crate::{
    operation_error::PeerFailure, protocol::send_back::SendBack, received::ReceivedMessage,
    retryable::BrokerRetry,
};

/// Copies the record of `message` to the dead letters of the group, and acks it then. After a failure the broker delivers it again.
///
/// Brokers do this by themselves only for messages that are pulled.
pub(super) async fn move_to_dead_letters(
    settler: &Settler,
    message: &ReceivedMessage,
    record: &LeasedRecord,
) {
    let (message_id, attempts) = (message.message_id(), message.attempt().saturating_sub(1));
    match copy(settler, message, record).await {
        Ok(()) => {
            tracing::warn!(
                message_id,
                attempts,
                group = &*settler.group,
                "a message was moved to the dead letters"
            );
            if let Err(error) = settler.finish(record).await {
                tracing::warn!(message_id, %error, "a dead letter was not acked, and is moved again");
            }
        }
        Err(error) => {
            let certainty = error.certainty().as_str();
            tracing::warn!(message_id, %error, certainty, "a message was not moved to the dead letters");
        }
    }
}

/// Repeats the request until its outcome is final. If a response is lost, there are two dead letters.
async fn copy(
    settler: &Settler,
    message: &ReceivedMessage,
    record: &LeasedRecord,
) -> Result<(), PeerFailure> {
    let Settler { acks, transport, routes, topic, timeout, .. } = settler;
    let broker = message.queue().broker();
    let request = SendBack {
        group: Cow::Borrowed(&acks.group),
        log_offset: message.log_offset(),
        delay_level: SendBack::DEAD_LETTER,
        message_id: message.message_id().into(),
        topic: Cow::Borrowed(&acks.topic),
        broker: broker.into(),
    };
    let deadline = RequestDeadline::after(*timeout);
    BrokerRetry::new(routes, topic, broker, record.peer.clone(), deadline).call(transport, &request).await
}
