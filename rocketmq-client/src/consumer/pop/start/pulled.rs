//! Rewinds a group's pull position to its committed offset before a POP consumer begins to poll.
//!
//! A broker notes how far each group has pulled. With `popConsumerKVServiceEnable`, unordered POP continues
//! there and not at the committed offset. So it would skip what an earlier consumer of the group had in its
//! buffer.
//!
//! POP itself leaves the committed offset one response behind until its next request. The two cases cannot be
//! told apart, so starting at such a broker can redeliver one response per queue.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use rocketmq_transport::{Code, Excerpt, Peer};

use crate::{
    cluster::requests::{
        optional::{is_unanswered, optional_call},
        queue_offsets::QueueOffsets,
        retry::retry_after,
    },
    consumer::offsets::store::OffsetStore,
    error::operation::OperationError,
    message::queue::MessageQueue,
    offsets::OffsetError,
    protocol::{
        admin::group_progress::GetConsumeStats, offsets::committed_offset::Uncommitted, operation,
        status::is_rejection,
    },
    runtime::futures::{BoxFuture, boxed},
};

/// Makes POP continue at the committed offsets in `queues`, which are of one topic at the broker `peer`.
/// Cancel safe.
///
/// Only warns if the broker refuses or ignores the necessary pulls. Returned errors are transient.
pub(super) async fn rewind(
    store: &OffsetStore,
    peer: &Peer,
    queues: &[MessageQueue],
) -> Result<(), OffsetError> {
    let Some(first) = queues.first() else { return Ok(()) };
    let (mut offsets, is_known) = match uncommitted_pulls(store, peer, first).await {
        Some(offsets) => (offsets, true),
        // Rewind all queues. An unnecessary rewind only costs pulling one message.
        None => (committed(store, queues).await?, false),
    };
    let rewind = |(queue, offset)| rewind_queue(store, peer, queue, offset, is_known);
    // One queue goes first, so that a broker that is failing gets one request.
    if let Some(one) = offsets.pop() {
        rewind(one).await?;
    }
    let others = Vec::from_iter(offsets.into_iter().map(rewind));
    stream::iter(others).buffer_unordered(MAX_PULLS).try_collect().await
}

/// Rewinds one queue to `offset`. `is_known` says whether the broker has shown that the group has pulled past
/// it.
fn rewind_queue<'a>(
    store: &'a OffsetStore,
    peer: &'a Peer,
    queue: MessageQueue,
    offset: i64,
    is_known: bool,
) -> BoxFuture<'a, Result<(), OffsetError>> {
    boxed(async move {
        let client = &store.client;
        let group = &*store.group;
        let namespace = client.routes.namespace();
        let qualified = namespace.qualify(queue.topic());
        let at = QueueOffsets::of(&client.transport, &client.log, peer, &queue, &qualified, optional_call());
        let Err(error) = at.rewind_pulls(&namespace.qualify(group), offset).await else { return Ok(()) };
        if is_unanswered(&error) && !is_known {
            // The broker ignores pulls only if it still responds to another request.
            committed(store, std::slice::from_ref(&queue)).await?;
        } else if may_pass(&error) {
            return Err(OffsetError::Operation(error));
        }
        let topic = queue.topic();
        let broker = queue.broker();
        if client.log.is_first_of("rewind", &format!("{group} {topic} {broker}")) {
            tracing::warn!(
                event = "pop_rewind_failed", group, topic, broker = %Excerpt::name(broker), %error,
                "the broker serves no pull: with popConsumerKVServiceEnable, messages that the group has \
                 pulled but not committed will be skipped"
            );
        }
        Ok(())
    })
}

/// Returns the committed offsets that are behind the group's pull position, for the topic and broker of
/// `queue`. `None` if the broker does not report them, for example without the `GET` permission.
async fn uncommitted_pulls(
    store: &OffsetStore,
    peer: &Peer,
    queue: &MessageQueue,
) -> Option<Vec<(MessageQueue, i64)>> {
    let namespace = store.client.routes.namespace();
    let group = namespace.qualify(&store.group);
    let topic = namespace.qualify(queue.topic());
    let request = GetConsumeStats { group: &group, topic: Some(&topic) };
    let options = optional_call();
    let stats = operation::call(&store.client.transport, peer, &request, Bytes::new(), options).await;
    let listed = stats.ok()?.ok()?.offset_table.0;
    if listed.is_empty() {
        // This says nothing: the list is also empty if the group's members subscribe only to other topics.
        return None;
    }
    let ahead = listed.into_iter().filter(|(_, stats)| stats.pull_offset > stats.consumer_offset.max(0));
    ahead
        .map(|(name, stats)| {
            Some((queue.clone().with_id(name.queue_id.try_into().ok()?), stats.consumer_offset.max(0)))
        })
        .collect()
}

/// Returns the committed offsets of `queues`. Skips queues that have none, or whose broker refuses the
/// request.
async fn committed(
    store: &OffsetStore,
    queues: &[MessageQueue],
) -> Result<Vec<(MessageQueue, i64)>, OffsetError> {
    let mut offsets = Vec::new();
    for (queue, read) in queues.iter().zip(store.read(Uncommitted::NotFound, queues.to_vec()).await) {
        match read {
            Ok(offset) => offsets.extend(offset.map(|offset| (queue.clone(), offset))),
            Err(OffsetError::Operation(error)) if retry_after(&error).is_none() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(offsets)
}

/// Whether a pull's failure is transient, rather than a definitive refusal.
fn may_pass(error: &OperationError) -> bool {
    match error {
        OperationError::Answer { code: Code::SYSTEM_ERROR, .. } => !is_rejection(error),
        OperationError::Answer { .. } => retry_after(error).is_some(),
        error => !matches!(error, OperationError::Unreadable { .. }),
    }
}

/// How many queues are rewound at the same time. Each response has a message.
const MAX_PULLS: usize = 8;
