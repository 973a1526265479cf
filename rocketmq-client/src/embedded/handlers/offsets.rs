//! Operations on offsets: those of the messages in a queue, and those that consumer groups have committed.

use rocketmq_transport::{Command, Response};

use super::{context::BrokerContext, response::success};
use crate::{
    embedded::{refusal::RequestRefusal, state::topic::QueueKey},
    protocol::{
        code,
        json::JsonBody as _,
        offsets::{
            commit_offset::CommitOffset,
            committed_offset::{CommittedOffset, Uncommitted},
            offset::{MaxOffset, MinOffset, OffsetResponse, SearchOffset},
            reset_offset::ResetBody,
        },
        operation::DecodeHeader,
        served::topics::EarliestTime,
    },
};

/// The offset of the next message to arrive in a queue; 0 for a missing queue.
pub(super) fn max_offset(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let header = MaxOffset::decode(request)?;
    Ok(offset(broker.state.store.queue_len(broker.queue(&header.topic, header.queue_id))))
}

/// The offset of the first message of a queue. It is always 0, since no message expires.
pub(super) fn min_offset(request: &Command) -> Result<Response, RequestRefusal> {
    MinOffset::decode(request)?;
    Ok(offset(0))
}

/// The offset of the first message of a queue that was stored at a given time or later, or with the boundary
/// `UPPER` of the last one that was stored at that time or earlier.
pub(super) fn search_offset(
    broker: BrokerContext<'_>,
    request: &Command,
) -> Result<Response, RequestRefusal> {
    let header = SearchOffset::decode(request)?;
    let timestamp_ms: i64 = request.require("timestamp")?;
    let store = &broker.state.store;
    let queue = broker.queue(&header.topic, header.queue_id);
    let upper = header.boundary.is_some_and(|boundary| boundary.eq_ignore_ascii_case("UPPER"));
    Ok(offset(if upper {
        (store.offset_at(queue, timestamp_ms.saturating_add(1)) - 1).max(0)
    } else {
        store.offset_at(queue, timestamp_ms)
    }))
}

/// When the first message of a queue was stored.
pub(super) fn earliest_store_time(
    broker: BrokerContext<'_>,
    request: &Command,
) -> Result<Response, RequestRefusal> {
    let header = MinOffset::decode(request)?;
    let times = broker.state.store.store_times(broker.queue(&header.topic, header.queue_id));
    Ok(success(EarliestTime { timestamp: times.map_or(-1, |(first, _)| first) }, ""))
}

/// The offset that a group has committed for a queue, or has reached through POP acks.
pub(super) fn committed_offset(
    broker: BrokerContext<'_>,
    request: &Command,
) -> Result<Response, RequestRefusal> {
    let header = CommittedOffset::decode(request)?;
    let queue = broker.queue(&header.topic, header.queue_id);
    if let Some(committed) = broker.committed(&header.group, queue) {
        return Ok(offset(committed));
    }
    match header.otherwise {
        Uncommitted::Zero if !broker.state.has_old_topics && broker.state.store.queue_len(queue) > 0 => {
            Ok(offset(0))
        }
        _ => {
            Err(RequestRefusal::new(code::QUERY_NOT_FOUND, "Not found, maybe this group consumer boot first"))
        }
    }
}

/// Commits the offset of a group for a queue.
pub(super) fn commit_offset(
    broker: BrokerContext<'_>,
    request: &Command,
) -> Result<Response, RequestRefusal> {
    let header = CommitOffset::decode(request)?;
    let is_stored =
        commit(broker, &header.group, broker.queue(&header.topic, header.queue_id), header.offset)?;
    Ok(Response {
        remark: (!is_stored).then(|| "Offset has been previously reset".into()),
        ..success((), "")
    })
}

/// Resets a group's offsets in all of a topic's readable queues. As in brokers since 5.2, each queue's next
/// pull or POP learns of the reset.
pub(super) fn reset_offsets(
    broker: BrokerContext<'_>,
    request: &Command,
) -> Result<Response, RequestRefusal> {
    let (group, topic): (String, String) = (request.require("group")?, request.require("topic")?);
    let (timestamp_ms, state): (i64, _) = (request.require("timestamp")?, broker.state);
    let mut offsets = Vec::new();
    // Java sends -1 for all queues, and for no offset.
    let only = request.require("queueId").unwrap_or(-1);
    let chosen = request.require("offset").unwrap_or(-1_i64);
    let ids = (0..broker.topic_config(&topic)?.read_queues).filter(|id| only < 0 || *id == only);
    for queue in ids.map(|id| broker.queue(&topic, id)) {
        let offset = match timestamp_ms {
            _ if only >= 0 && chosen >= 0 => chosen,
            ..0 => state.store.queue_len(queue),
            _ => state.store.offset_at(queue, timestamp_ms),
        };
        state.committed_offsets.reset(&group, queue, offset)?;
        offsets.push((broker.queue_name(queue), offset));
    }
    broker.forget_deliveries(|of_group, of_topic| of_group == group && of_topic == topic);
    state.store.wake(&topic);
    Ok(success((), ResetBody::of(offsets.into_iter().collect()).to_json()))
}

/// Commits `offset` if the queue exists. Pulls can commit too. Returns false if a reset waits for its pull,
/// and the commit is ignored.
pub(super) fn commit(
    broker: BrokerContext<'_>,
    group: &str,
    queue: QueueKey<'_>,
    offset: i64,
) -> Result<bool, RequestRefusal> {
    let config = broker.topic_config(queue.topic)?;
    if !(0..config.queues()).contains(&queue.queue_id) {
        return Err(RequestRefusal::invalid_parameter(format!("the topic has no queue {}", queue.queue_id)));
    }
    broker.state.committed_offsets.commit(group, queue, offset)
}

fn offset(offset: i64) -> Response {
    success(OffsetResponse { offset }, "")
}
