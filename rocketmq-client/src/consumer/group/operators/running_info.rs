//! The state of a member, as operators' tools ask for it.

use std::time::UNIX_EPOCH;

use tokio::time::Instant;

use crate::{
    consumer::{
        fetch::{
            buffer::{Phase, QueueState},
            settings::Order,
        },
        group::member::Member,
        long_poll::millis,
    },
    protocol::admin::running_info::{MemberOffsets, QueueProgress, RunningInfo, awaited_key, reset_key},
    runtime::system::unix_time,
};

/// The offsets of the member's queues of `topic`, which has its namespace.
pub(super) fn offsets(member: &Member, topic: &str) -> MemberOffsets {
    let offsets = of_queues(member, |queue| Some((member.queue_name(&queue.name), queue.offset()?)));
    MemberOffsets {
        message_queue_table: offsets.into_iter().filter(|(queue, _)| queue.topic == topic).collect(),
    }
}

fn of_queues<T>(member: &Member, read: impl Fn(&QueueState) -> Option<T>) -> Vec<T> {
    member.fetcher.window.read(|buffer| buffer.queues().filter_map(read).collect())
}

pub(super) fn running_info(member: &Member) -> RunningInfo {
    let routes = &member.client.routes;
    let settings = &member.fetcher.settings;
    let registered = member.consumer_data();
    let name_servers = routes.name_servers().current().all().iter().map(|peer| format!("{peer};")).collect();
    let order = match settings.order {
        Order::None => "none",
        Order::Queue => "queue",
        Order::ShardingKey | Order::Key(_) => "key",
    };
    let properties = [
        ("PROP_CLIENT_VERSION", concat!("rust-", env!("CARGO_PKG_VERSION")).to_owned()),
        ("PROP_CONSUME_TYPE", registered.consume_type),
        ("PROP_CONSUMEORDERLY", settings.is_ordered().to_string()),
        (
            "PROP_CONSUMER_START_TIMESTAMP",
            millis(member.began().duration_since(UNIX_EPOCH).unwrap_or_default()).to_string(),
        ),
        ("PROP_NAMESERVER_ADDR", name_servers),
        ("consumeFromWhere", registered.consume_from_where),
        ("consumerGroup", registered.group_name),
        ("maxReconsumeTimes", (settings.attempt_limit() - 1).to_string()),
        ("messageModel", registered.message_model),
        ("orderedBy", order.to_owned()),
        ("runningHandlers", member.fetcher.handlers.len().to_string()),
        ("reportsResets", true.to_string()),
    ];
    let resets = of_queues(member, |queue| {
        let reset = queue.last_reset?;
        Some((
            reset_key(&member.queue_name(&queue.name)),
            format!("{},{}", reset.offset, reset.at.elapsed().as_millis()),
        ))
    });
    let mut awaited = member.state().share.clone();
    member.fetcher.window.read(|buffer| awaited.retain(|queue| buffer.find(queue).is_none()));
    let awaited = awaited.iter().map(|queue| (awaited_key(&member.queue_name(queue)), true.to_string()));
    let properties =
        properties.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(resets).chain(awaited);
    let queues = of_queues(member, |queue| Some((member.queue_name(&queue.name), progress(member, queue))));
    let rates = member
        .fetcher
        .topics
        .iter()
        .map(|it| (routes.namespace().qualify(&it.name).into(), it.statistics.rates()));
    RunningInfo {
        properties: properties.map(|(name, value)| (name, value.into())).collect(),
        subscription_set: registered.subscription_data_set,
        mq_table: queues.into_iter().collect(),
        status_table: rates.collect(),
    }
}

fn progress(member: &Member, queue: &QueueState) -> QueueProgress {
    let (count, bounds) = queue.unfinished();
    let (first, last) = bounds.unwrap_or_default();
    QueueProgress {
        commit_offset: queue.offset().unwrap_or(-1),
        cached_msg_min_offset: first,
        cached_msg_max_offset: last,
        cached_msg_count: count,
        cached_msg_mib: queue.buffered().bytes >> 20,
        locked: member.needs_locks() && queue.phase() < Phase::Released && queue.has_lease(Instant::now()),
        dropped: queue.phase() != Phase::Active,
        last_lock_timestamp: unix_ms(queue.lease.map_or(queue.activity.responded, |lease| lease.began)),
        last_pull_timestamp: unix_ms(queue.activity.responded),
        last_consume_timestamp: unix_ms(queue.activity.begun),
    }
}

fn unix_ms(at: Instant) -> i64 {
    millis(unix_time().saturating_sub(at.elapsed()))
}
