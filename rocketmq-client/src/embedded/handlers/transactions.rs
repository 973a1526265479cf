//! Committing and rolling back transactions, and checking undecided ones.

use std::{sync::Arc, time::Duration};

use rocketmq_transport::{Code, Command, Request, Response};
use tokio::time::{Instant, sleep};

use super::{
    context::BrokerContext,
    response::{encode_messages, success},
};
use crate::{
    embedded::{
        refusal::RequestRefusal,
        schedule,
        state::{ClusterState, half_messages::HalfMessage, topic::TopicName},
    },
    message::properties,
    protocol::{
        code,
        operation::DecodeHeader,
        produce::{check_transaction::CheckTransaction, end_transaction::EndTransaction},
    },
    runtime::time::until,
};

/// Commits or rolls back a half message.
pub(super) fn end_transaction(
    broker: BrokerContext<'_>,
    request: &Command,
) -> Result<Response, RequestRefusal> {
    let header = EndTransaction::decode(request)?;
    if ![EndTransaction::COMMIT, EndTransaction::ROLLBACK].contains(&header.decision) {
        // The producer reports the state as unknown, so the transaction stays undecided.
        return Ok(success((), ""));
    }
    let half_messages = &broker.state.half_messages;
    let matches =
        |half: &HalfMessage| half.producer_group == header.group && half.log_offset == header.log_offset;
    let half = half_messages.take(broker.index, header.half_offset, matches).ok_or_else(|| {
        RequestRefusal::new(Code::SYSTEM_ERROR, "the group has no undecided half message at these offsets")
    })?;
    if !header.is_checked && half.immune_until.is_some_and(|until| Instant::now() > until) {
        half_messages.add(half);
        return Err(RequestRefusal::new(code::ILLEGAL_OPERATION, "the check immunity time has passed"));
    }
    if header.decision == EndTransaction::COMMIT
        && let Err(refusal) = schedule::deliver(broker.state, &TopicName::of_half(), half.message.clone())
    {
        half_messages.add(half);
        return Err(refusal);
    }
    Ok(success((), ""))
}

/// Asks producers about undecided half messages when that is due. Runs until it is aborted.
pub(crate) async fn check_transactions(state: Arc<ClusterState>) {
    loop {
        while let Some(half) = state.half_messages.take_check(Instant::now()) {
            check(&state, &half).await;
        }
        until(state.half_messages.next_check(), state.half_messages.added()).await;
    }
}

/// Asks a producer of the group about a half message, rotating through the producers.
async fn check(state: &ClusterState, half: &HalfMessage) {
    let producers = state.clients.producers(half.message.broker, &half.producer_group);
    let Some(producer) = producers.get(half.checks % producers.len().max(1)) else { return };
    let Some(node) = state.nodes.get().and_then(|nodes| nodes.get(half.message.broker)) else { return };
    let Some(mut stored) = schedule::kept_message(state, &TopicName::of_half(), &half.message) else {
        return;
    };
    // The broker chooses the queue when the message is committed.
    stored.position.queue_id = u32::try_from(half.message.queue_id).unwrap_or_default();
    let topic = half.message.topic.as_str();
    let message_id = stored.content.property(properties::UNIQ_KEY).unwrap_or_default();
    let header = CheckTransaction {
        topic: topic.into(),
        half_offset: half.message.offset,
        log_offset: half.log_offset,
        message_id: message_id.into(),
        transaction_id: message_id.into(),
        broker: (&*node.name).into(),
    };
    let broker = BrokerContext { state, index: half.message.broker, node };
    let body = encode_messages(broker, topic, std::slice::from_ref(&stored));
    let request = Request { code: code::CHECK_TRANSACTION_STATE, header: &header, body };
    // Retry briefly, because a burst can fill the connection's queue. If it stays full, another producer is
    // asked after the interval.
    for pause_ms in [1, 10, 100, 0] {
        if producer.notify(&request) {
            return;
        }
        sleep(Duration::from_millis(pause_ms)).await;
    }
}
