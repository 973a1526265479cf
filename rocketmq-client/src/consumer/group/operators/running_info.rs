//! The state of a member, as operators' tools ask for it.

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
    protocol::admin::{
        read_settings::ReadSettings,
        running_info::{MemberOffsets, QueueProgress, REPORTS_RESETS, RunningInfo, awaited_key, reset_key},
    },
    runtime::system::unix_time,
};

/// Returns the member's offsets in `topic`, whose name includes the namespace.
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
    let name_servers: String =
        routes.name_servers().current().all().iter().map(|peer| format!("{peer};")).collect();
    let order = match settings.order {
        Order::None => "none",
        Order::Queue => "queue",
        Order::ShardingKey | Order::Key(_) => "key",
    };
    let mut info = RunningInfo::new(member.consumer_data(), member.began());
    info.set("PROP_CONSUMEORDERLY", settings.is_ordered());
    info.set("PROP_NAMESERVER_ADDR", name_servers);
    info.set("maxReconsumeTimes", settings.attempt_limit() - 1);
    info.set("orderedBy", order);
    info.set("runningHandlers", member.fetcher.deliveries.handlers.len());
    info.set(REPORTS_RESETS, true);
    ReadSettings::report(member.subscribed().map(|topic| &topic.conflicts.read_settings), &mut info);
    for (queue, reset) in of_queues(member, |queue| Some((member.queue_name(&queue.name), queue.last_reset?)))
    {
        info.set(reset_key(&queue), format!("{},{}", reset.offset, reset.at.elapsed().as_millis()));
    }
    for queue in member.awaited_queues() {
        info.set(awaited_key(&member.queue_name(&queue)), true);
    }
    member.fetcher.monitor().consumer.load().lock().add_to(&mut info);
    let queues = of_queues(member, |queue| Some((member.queue_name(&queue.name), progress(member, queue))));
    let rates = member
        .fetcher
        .topics
        .iter()
        .map(|it| (routes.namespace().qualify(&it.name).into(), it.statistics.rates()));
    RunningInfo { mq_table: queues.into_iter().collect(), status_table: rates.collect(), ..info }
}

fn progress(member: &Member, queue: &QueueState) -> QueueProgress {
    let unfinished = queue.tracker.unfinished();
    let count = unfinished.len();
    let bounds = unfinished.first().zip(unfinished.last());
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
