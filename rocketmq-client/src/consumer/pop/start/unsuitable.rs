//! Keeps a POP consumer from starting in a topic where POP can lose messages.
//!
//! A `BatchCQ` topic stores a batch as one record, which the broker cannot redeliver to unordered POP.
//!
//! A compacted topic keeps messages after they have left the broker's main log, but the broker refuses POP's
//! acks of them. A group without an offset would skip them, and one with an earlier offset could not get past
//! them.

use rocketmq_transport::Peer;

use crate::{
    cluster::requests::{
        optional::{is_unserved, optional_call},
        queue_offsets::QueueOffsets,
    },
    consumer::{error::ReceiveError, offsets::store::OffsetStore, pop::source::DeliveryOrder},
    message::queue::MessageQueue,
    offsets::OffsetError,
    protocol::offsets::committed_offset::Uncommitted,
};

/// The error for a consumer that must not read the `queues` at `peer` in this `order`. `None` also if the
/// broker withholds the topic's settings.
pub(super) async fn refusal(
    store: &OffsetStore,
    peer: &Peer,
    queues: &[MessageQueue],
    order: DeliveryOrder,
) -> Result<Option<ReceiveError>, OffsetError> {
    let Some(any) = queues.first() else { return Ok(None) };
    let client = &store.client;
    let topic = client.routes.namespace().qualify(any.topic());
    let at = QueueOffsets::of(&client.transport, &client.log, peer, any, &topic, optional_call());
    match at.settings().await {
        Ok(Some(settings)) if settings.stores_batches() && order == DeliveryOrder::Any => {
            return Ok(Some(ReceiveError::BatchTopic { topic: any.topic().into() }));
        }
        Ok(Some(settings)) if settings.is_compacted() => {}
        Err(error) if !is_unserved(&error) => return Err(OffsetError::Operation(error)),
        _ => return Ok(None),
    }
    let (firsts, committed) = tokio::join!(
        store.offsets.earliest(queues.to_vec()),
        store.read(Uncommitted::NotFound, queues.to_vec())
    );
    for ((queue, first), committed) in firsts.into_iter().zip(committed) {
        let first = first?;
        if committed?.unwrap_or(0) < first {
            return Ok(Some(ReceiveError::Compacted { queue, first }));
        }
    }
    Ok(None)
}
