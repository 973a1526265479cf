//! Per-queue fields in a POP response (`ExtraInfoUtil`). Entries are separated by `;`. Each consists of a
//! retry flag, a queue and a value, separated by spaces.

use std::{collections::BTreeMap, fmt};

use rocketmq_transport::{Field, FieldError};

use crate::protocol::consume::receipt_handle::RetryFlag;

/// A queue of the topic or of the group's retry topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PoppedQueue {
    pub(crate) retry: RetryFlag,
    pub(crate) queue_id: u32,
}

/// A value for each queue.
pub(crate) type QueueInfo<T> = BTreeMap<PoppedQueue, T>;

/// The number of earlier deliveries, either for a whole queue or for the message at one offset.
pub(crate) type OrderCounts = BTreeMap<(PoppedQueue, Option<i64>), i32>;

/// Reads entries such as `0 2 100`.
pub(super) fn decode_start_offsets(field: &Field<'_>) -> Result<QueueInfo<i64>, FieldError> {
    decode(field, |retry, queue_id, offset| {
        Some((PoppedQueue { retry, queue_id: queue_id.parse().ok()? }, offset.parse().ok()?))
    })
}

/// Reads entries such as `0 2 100,103`.
pub(super) fn decode_message_offsets(field: &Field<'_>) -> Result<QueueInfo<Vec<i64>>, FieldError> {
    decode(field, |retry, queue_id, offsets| {
        let offsets = offsets.split(',').map(|offset| offset.parse().ok()).collect::<Option<_>>()?;
        Some((PoppedQueue { retry, queue_id: queue_id.parse().ok()? }, offsets))
    })
}

/// Reads entries such as `0 2 1` for a queue, and `0 qo2%100 3` for the message at offset 100 of the queue.
pub(super) fn decode_order_counts(field: &Field<'_>) -> Result<OrderCounts, FieldError> {
    decode(field, |retry, queue, count| {
        let (queue_id, offset) = match queue.strip_prefix(ONE_OFFSET) {
            Some(message) => {
                let (queue_id, offset) = message.split_once('%')?;
                (queue_id, Some(offset.parse().ok()?))
            }
            None => (queue, None),
        };
        Some(((PoppedQueue { retry, queue_id: queue_id.parse().ok()? }, offset), count.parse().ok()?))
    })
}

pub(super) fn encode_start_offsets(offsets: &QueueInfo<i64>) -> String {
    encode(offsets.iter().map(|(queue, offset)| (queue.retry, queue.queue_id, offset)))
}

pub(super) fn encode_message_offsets(offsets: &QueueInfo<Vec<i64>>) -> String {
    let list = |offsets: &Vec<i64>| offsets.iter().map(i64::to_string).collect::<Vec<_>>().join(",");
    encode(offsets.iter().map(|(queue, offsets)| (queue.retry, queue.queue_id, list(offsets))))
}

pub(super) fn encode_order_counts(counts: &OrderCounts) -> String {
    encode(counts.iter().map(|((queue, offset), count)| {
        let key = match offset {
            Some(offset) => format!("{ONE_OFFSET}{}%{offset}", queue.queue_id),
            None => queue.queue_id.to_string(),
        };
        (queue.retry, key, count)
    }))
}

/// Reads the entries of a field. A missing field has none.
fn decode<K: Ord, V>(
    field: &Field<'_>,
    parse: impl Fn(RetryFlag, &str, &str) -> Option<(K, V)>,
) -> Result<BTreeMap<K, V>, FieldError> {
    let mut info = BTreeMap::new();
    let entries = field.value().into_iter().flat_map(|value| value.split(';'));
    for entry in entries.filter(|entry| !entry.is_empty()) {
        let parts: Vec<_> = entry.splitn(4, ' ').collect();
        let parsed = match parts[..] {
            [retry, queue, value] => RetryFlag::parse(retry).and_then(|retry| parse(retry, queue, value)),
            _ => None,
        };
        // A second entry for the same key is an error, too.
        if parsed.is_none_or(|(key, value)| info.insert(key, value).is_some()) {
            return Err(FieldError::new(field.name(), Some(entry), "retry flag, queue and value"));
        }
    }
    Ok(info)
}

fn encode<Q: fmt::Display, V: fmt::Display>(entries: impl Iterator<Item = (RetryFlag, Q, V)>) -> String {
    let entries = entries.map(|(retry, queue, value)| format!("{} {queue} {value}", retry.as_str()));
    entries.collect::<Vec<_>>().join(";")
}

/// Precedes the queue in an entry for one message (`ExtraInfoUtil.QUEUE_OFFSET`).
const ONE_OFFSET: &str = "qo";
