//! The decision for a transaction's half message, and the rollback of copies that are not durable.

use std::time::Duration;

use rocketmq_transport::{Admission, CallOptions};

use super::{history::History, spec::SendSpec};
use crate::{
    error::operation::OperationError,
    message::OffsetMessageId,
    producer::{outcome::location::MessageLocation, state::ProducerState},
    protocol::produce::end_transaction::EndTransaction,
};

/// The request that applies `decision` to the half message at `location`.
pub(crate) fn end_request<'a>(
    producer: &'a ProducerState,
    location: &'a MessageLocation,
    message_id: &'a str,
    decision: i32,
) -> EndTransaction<'a> {
    let namespace = producer.client.routes.namespace();
    EndTransaction {
        group: namespace.qualify(producer.member.group()),
        topic: namespace.qualify(location.queue().topic()),
        half_offset: location.queue_offset(),
        // With a malformed id, the broker rejects the decision and sends a transaction check instead.
        log_offset: location.offset_message_id().parse().map_or(0, |id: OffsetMessageId| id.log_offset),
        decision,
        is_checked: false,
        message_id: message_id.into(),
        transaction_id: message_id.into(),
        broker: location.broker().into(),
    }
}

/// Rolls back the half messages that failed attempts have left. Otherwise their brokers would ask about the
/// transaction, and deliver it a second time after its commit. Cancel safe.
///
/// The decision is not remembered, because the copy that a retry stores has the same message id.
pub(super) async fn roll_back(spec: &SendSpec<'_>, history: &mut History) {
    let producer = spec.producer;
    // Leave time for the retry.
    let timeout = ROLLBACK_TIMEOUT.min(spec.deadline.remaining(history.now()) / 2);
    for attempt in history.attempts_mut() {
        let Some(failure) = &mut attempt.failure else { continue };
        let Some(copy) = failure.stray_half.clone() else { continue };
        let location = MessageLocation::new(attempt.queue.clone(), *copy);
        let end = end_request(producer, &location, spec.message_id.as_str(), EndTransaction::ROLLBACK);
        let mut options = CallOptions::from(spec.deadline.capped(timeout));
        options.admission = Admission::Wait;
        if let Err(OperationError::Transport(error)) =
            producer.transactions.send(&attempt.peer, &end, options).await
        {
            producer.client.log.record_request(&error);
        }
        failure.stray_half = None;
    }
    history.tick();
}

/// How long a rollback may take to be written. Its connection has just carried a response.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(1);
