//! Supplies the [load sampler](load) with the fetch engine's lag and bottlenecks. The consumer runs this
//! alongside its queue assignment.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    buffer::{Buffer, Phase, QueueState},
    fetcher::Fetcher,
    settings::Order,
};
use crate::{
    consumer::{
        long_poll::HOLD_INTERVAL,
        offsets::stranded::{self, OwnRetries},
        status::load::{self, Observation, QueueObservation},
    },
    observe::load::Bottleneck,
    offsets::Offsets,
};

/// Keeps the consumer's load report up to date. `awaits_queue` returns whether another member still owns a
/// queue that is assigned to this member. Also looks for retries outside the retry topic of `own`. Never
/// returns.
pub(crate) async fn run(fetcher: &Arc<Fetcher>, own: OwnRetries<'_>, awaits_queue: impl Fn() -> bool) {
    let observe = || {
        let mut observation = Observation {
            max_rate: fetcher.window.max_rate(),
            is_throttled: fetcher.window.is_throttled(),
            busy_handlers: fetcher.deliveries.handlers.len(),
            max_handlers: fetcher.deliveries.concurrency.of_all_runs(),
            awaited: awaits_queue().then_some(Bottleneck::HandOver),
            outcomes: fetcher.deliveries.outcomes.counts(),
            ..Observation::default()
        };
        fetcher.window.read(|buffer| add_queues(&mut observation, fetcher, buffer));
        observation
    };
    tokio::join!(
        load::run(fetcher.monitor(), &fetcher.client.routes, observe),
        measure_stalled(fetcher),
        check_retry_topics(fetcher, own)
    );
}

/// Recovers retries left behind by another kind of consumer, which the lag does not include.
async fn check_retry_topics(fetcher: &Fetcher, own: OwnRetries<'_>) {
    let Fetcher { settings, store, topics, .. } = fetcher;
    if settings.is_read_only || store.file.is_some() {
        // Read-only and broadcasting consumers are not responsible for the group's backlog.
        return;
    }
    let topics = Vec::from_iter(topics.iter().map(|topic| Arc::clone(&topic.name)));
    stranded::watch(store, &topics, own).await;
}

fn add_queues(observation: &mut Observation, fetcher: &Fetcher, buffer: &Buffer) {
    observation.is_paused = buffer.is_all_paused();
    for queue in buffer.queues() {
        if let Some(lag) = listed_lag(queue, fetcher) {
            observation.lag = Some(lag.saturating_add(observation.lag.unwrap_or(0)));
        }
        observation.backlogs.extend(queue.known_backlog().map(|messages| (queue.name.clone(), messages)));
        if queue.phase() != Phase::Active {
            observation.awaited = Some(Bottleneck::HandOver);
            continue;
        }
        observation.has_ready |= queue.has_ready();
        // A paused queue may keep a message for as long as the application likes.
        let first_unfinished = if queue.is_paused() { None } else { queue.tracker.first_unfinished() };
        let first_unfinished = first_unfinished.map(|first| first.offset);
        let wait = wait_of(queue, fetcher);
        if first_unfinished.is_some() || wait.is_some() {
            let lag = queue.lag().unwrap_or(0);
            let overtaken = match (&fetcher.settings.order, first_unfinished) {
                // In queue order, later messages in progress belong to the same batch, so none has overtaken
                // the first.
                (Order::Queue, _) | (_, None) => 0,
                (_, Some(offset)) => queue.tracker.begun_after(offset),
            };
            observation.queues.push(QueueObservation {
                name: queue.name.clone(),
                lag,
                first_unfinished,
                overtaken,
                wait,
            });
        }
    }
}

/// The lag of `queue`. Zero if its broker has left the route, because that lag is reported separately.
pub(crate) fn listed_lag(queue: &QueueState, fetcher: &Fetcher) -> Option<u64> {
    let lag = queue.lag()?;
    Some(if lag > 0 && fetcher.client.routes.lacks_broker(&queue.name) { 0 } else { lag })
}

/// What an active queue's next messages are waiting for, and the first blocked offset if known. `None` if
/// there are no such messages, or if they only need a receiver.
fn wait_of(queue: &QueueState, fetcher: &Fetcher) -> Option<(Bottleneck, Option<i64>)> {
    if queue.is_paused() {
        return if queue.lag()? > 0 { Some((Bottleneck::Pause, None)) } else { None };
    }
    if queue.has_ready() {
        return None;
    }
    if let Some(offset) = queue.first_of_busiest_key() {
        let order = if fetcher.settings.has_keys() { Bottleneck::Key } else { Bottleneck::QueueOrder };
        return Some((order, Some(offset)));
    }
    if !queue.has_backlog() {
        return None;
    }
    let is_pulling = queue.activity.idle_since.is_none();
    Some((if is_pulling { Bottleneck::Broker } else { Bottleneck::Unknown }, None))
}

/// Periodically queries the end offset of queues that are not being pulled. Pull responses normally report
/// it, but the lag matters most when a queue is paused, full or stuck.
async fn measure_stalled(fetcher: &Arc<Fetcher>) {
    // Failures are not logged: without permission for this query, the lag simply keeps its last value.
    let offsets = Offsets::internal(Arc::clone(&fetcher.client)).unlogged().with_replicas();
    let is_stalled = |queue: &QueueState| {
        let max_age = match queue.activity.idle_since {
            Some(_) => LAG_INTERVAL / 2,
            // A long poll is in flight, and the broker may respond up to `HOLD_INTERVAL` after the poll time.
            None => fetcher.topics[queue.id.topic].settings.poll_time + LAG_INTERVAL,
        };
        queue.offset().is_some() && queue.activity.responded.elapsed() > max_age
    };
    loop {
        sleep(LAG_INTERVAL).await;
        let stalled = fetcher.queues(is_stalled);
        if stalled.is_empty() {
            continue;
        }
        let names = Vec::from_iter(stalled.iter().map(|queue| queue.name.clone()));
        for (queue, (_, end)) in stalled.iter().zip(offsets.latest(names).await) {
            if let Ok(end) = end {
                queue.update(|state| state.measure_lag(end, Instant::now()));
            }
        }
    }
}

/// How often the lag of stalled queues is measured. It is also how long a pull may outlast its poll time
/// before its queue counts as stalled.
const LAG_INTERVAL: Duration = Duration::from_secs(10);
// A pull that the broker still holds must not look like a stall.
const _: () = assert!(LAG_INTERVAL.as_millis() > HOLD_INTERVAL.as_millis());
