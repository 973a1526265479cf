//! The state of a member, as operators' tools ask for it.

use std::time::{SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

use super::{member::Member, owned_queue::OwnedQueue, settings::Order};
use crate::{
    consumer::long_poll::millis,
    protocol::admin::running_info::{MemberOffsets, QueueProgress, RunningInfo},
};

/// The offsets of the member's queues of `topic`, which has its namespace.
pub(super) fn offsets(member: &Member, topic: &str) -> MemberOffsets {
    let namespace = member.client.routes.namespace();
    let named = member.topics.iter().filter(|own| namespace.qualify(&own.name) == topic);
    let queues = named.flat_map(|topic| member.queues_of(topic));
    let offsets = queues.filter_map(|it| Some((member.queue_name(it.name()), it.progress.position().1?)));
    MemberOffsets { message_queue_table: offsets.collect() }
}

pub(super) fn running_info(member: &Member) -> RunningInfo {
    let (routes, registered) = (&member.client.routes, member.consumer_data());
    let name_servers = routes.name_servers().current().all().iter().map(|peer| format!("{peer};")).collect();
    let order = match member.settings.order {
        Order::None => "none",
        Order::Queue => "queue",
        Order::ShardingKey | Order::Key(_) => "key",
    };
    let properties = [
        ("PROP_CLIENT_VERSION", concat!("rust-", env!("CARGO_PKG_VERSION")).to_owned()),
        ("PROP_CONSUME_TYPE", registered.consume_type),
        ("PROP_CONSUMEORDERLY", member.settings.is_ordered().to_string()),
        ("PROP_CONSUMER_START_TIMESTAMP", unix_ms(member.began().1).to_string()),
        ("PROP_NAMESERVER_ADDR", name_servers),
        ("consumeFromWhere", registered.consume_from_where),
        ("consumerGroup", registered.group_name),
        ("maxReconsumeTimes", (member.settings.attempt_limit() - 1).to_string()),
        ("messageModel", registered.message_model),
        ("orderedBy", order.to_owned()),
        ("runningHandlers", member.handlers.len().to_string()),
    ];
    let queues = member.topics.iter().flat_map(|topic| member.queues_of(topic));
    let rates =
        member.topics.iter().map(|it| (routes.namespace().qualify(&it.name).into(), it.statistics.rates()));
    RunningInfo {
        properties: properties.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
        subscription_set: registered.subscription_data_set,
        mq_table: queues.map(|queue| (member.queue_name(queue.name()), progress(&queue))).collect(),
        status_table: rates.collect(),
    }
}

fn progress(queue: &OwnedQueue) -> QueueProgress {
    let contact = *queue.activity.contact();
    let (first, last) = queue.progress.unacked_bounds().unwrap_or_default();
    QueueProgress {
        commit_offset: queue.progress.position().1.unwrap_or(-1),
        cached_msg_min_offset: first,
        cached_msg_max_offset: last,
        cached_msg_count: queue.progress.unacked(),
        cached_msg_mib: queue.buffered().1 >> 20,
        locked: queue.topic.settings.needs_locks() && queue.may_process(),
        dropped: !queue.is_active(),
        last_lock_timestamp: unix_ms(contact.renewed),
        last_pull_timestamp: unix_ms(contact.pull.0 + contact.pull.1),
        last_consume_timestamp: unix_ms(queue.activity.processed()),
    }
}

fn unix_ms(at: Instant) -> i64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(at.elapsed()))
}
