//! What a reset does to each queue.
//!
//! A committed offset is that of the first unfinished message. Running members may have finished many later
//! ones, and process those again.

use rocketmq_client::{GroupDescription, QueueReset};
use serde_json::{Value, json};

use crate::output::{
    table::{cell, optional_cell, table},
    wrap::hanging,
};

/// `group` is the state before the reset, if that was read.
pub(super) fn objects(queues: &[QueueReset], group: Option<&GroupDescription>) -> Value {
    let object = |it: &QueueReset| {
        let mut object = json!({ "queue_id": it.queue.id(), "from": it.from, "to": it.to });
        if let Some(count) = group.and_then(|group| may_repeat(it, group)) {
            object["may_repeat"] = count.into();
        }
        object
    };
    queues.iter().map(object).collect()
}

pub(super) fn text<'a>(
    queues: impl Iterator<Item = &'a QueueReset>,
    group: Option<&GroupDescription>,
) -> String {
    let mut note = String::new();
    let row = |reset: &QueueReset| {
        let QueueReset { queue, from, to, .. } = reset;
        let mut effect = match from.map(|from| to.saturating_sub(from)) {
            None => "first offset".to_owned(),
            Some(0) => "none".to_owned(),
            Some(count @ 1..) => format!("skips {count}"),
            Some(count) => format!("repeats {}", count.unsigned_abs()),
        };
        if let Some(count @ 1..) = group.and_then(|group| may_repeat(reset, group)) {
            effect += &format!("; may repeat up to {count} later ones");
            note = hanging("note: ", REPEATS);
        }
        vec![cell(queue.broker()), cell(queue.id()), optional_cell(*from), cell(to), effect]
    };
    table(&["BROKER", "QUEUE", "FROM", "TO", "EFFECT"], queues.map(row)) + &note
}

/// How many messages after both offsets the running members may have processed. `None` if the queue is not
/// described.
fn may_repeat(reset: &QueueReset, group: &GroupDescription) -> Option<i64> {
    let queue = group.queues().find(|it| it.queue == reset.queue)?;
    let mut brokers = group.brokers.iter().flat_map(|broker| &broker.result);
    // Members behind a proxy are visible only through the delivery rate.
    let is_unread = group.members.is_empty() && brokers.all(|broker| broker.delivered_per_second <= 0.0);
    if is_unread || group.is_read_in_order(&reset.queue) {
        return Some(0);
    }
    // Wherever a member is now, it may have got to the end of the queue by the time of the reset.
    Some(queue.latest.saturating_sub(reset.to.max(reset.from.unwrap_or(0))).max(0))
}

pub(super) const REPEATS: &str = "running members will reprocess messages that they have finished beyond \
    the committed offset. On a broker before 5.2, this affects all of the topic's queues.";
