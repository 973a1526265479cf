//! Determines what a consumer's messages are waiting for in a single observation.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::observation::{Observation, OutcomeCounts, QueueObservation};
use crate::{
    message::queue::MessageQueue,
    observe::load::{Bottleneck, MessagePosition},
};

/// The cause of one observation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cause {
    pub(super) bottleneck: Bottleneck,
    pub(super) message: Option<MessagePosition>,
}

/// Remembers the previous observation, to distinguish a queue's persistent state from a momentary one.
#[derive(Debug, Default)]
pub(super) struct QueueWatch {
    queues: BTreeMap<MessageQueue, WatchedQueue>,
    outcomes: OutcomeCounts,
}

#[derive(Clone, Copy, Debug)]
struct WatchedQueue {
    first_unfinished: Option<i64>,
    /// When that offset was first seen.
    since: Instant,
    has_waited: bool,
}

impl QueueWatch {
    /// Returns the cause for `observation`. `hindrance` is a failing hook or broker, and `usual_time` is the
    /// average handler duration.
    pub(super) fn cause(
        &mut self,
        observation: &Observation,
        hindrance: Option<Bottleneck>,
        usual_time: Option<Duration>,
        now: Instant,
    ) -> Cause {
        let has_progress =
            std::mem::replace(&mut self.outcomes, observation.outcomes) != observation.outcomes;
        let hang_time = MIN_HANG.max(usual_time.unwrap_or_default().saturating_mul(HANG_FACTOR));
        let of_queue = self.worst_queue(&observation.queues, hang_time, now);
        if let Some(bottleneck) = of_all_queues(observation, has_progress).or(hindrance) {
            // Always report a hung message, because it remains after the other cause is fixed.
            let hung = of_queue.filter(|cause| cause.bottleneck == Bottleneck::Message);
            return Cause { bottleneck, message: hung.and_then(|cause| cause.message) };
        }
        // If messages are ready and handlers are free, the limit is something that the consumer cannot see,
        // such as the CPU.
        let otherwise = if observation.has_ready { Bottleneck::Unknown } else { Bottleneck::Nothing };
        of_queue.unwrap_or(Cause { bottleneck: observation.awaited.unwrap_or(otherwise), message: None })
    }

    /// Returns the cause for the waiting queue with the largest lag. Remembers `queues` for the next call.
    fn worst_queue(
        &mut self,
        queues: &[QueueObservation],
        hang_time: Duration,
        now: Instant,
    ) -> Option<Cause> {
        let previous = std::mem::take(&mut self.queues);
        let causes = queues.iter().filter_map(|queue| {
            let QueueObservation { name, first_unfinished, wait, .. } = queue;
            let before = previous.get(name);
            let since = match before {
                Some(before) if before.first_unfinished == *first_unfinished => before.since,
                _ => now,
            };
            let watched =
                WatchedQueue { first_unfinished: *first_unfinished, since, has_waited: wait.is_some() };
            self.queues.insert(name.clone(), watched);
            if first_unfinished.is_some() && now - since >= hang_time {
                return Some((queue, (Bottleneck::Message, *first_unfinished)));
            }
            // Among hundreds of healthy queues, one is nearly always waiting for a moment.
            if before?.has_waited { Some((queue, (*wait)?)) } else { None }
        });
        let (queue, (bottleneck, offset)) = causes.max_by_key(|(queue, _)| queue.lag)?;
        let overtaken = (bottleneck == Bottleneck::Message).then_some(queue.overtaken);
        let message = offset.map(|offset| MessagePosition { queue: queue.name.clone(), offset, overtaken });
        Some(Cause { bottleneck, message })
    }
}

/// Returns the bottleneck that affects all queues, if any. `has_progress` tells whether any message has
/// finished since the previous observation.
fn of_all_queues(observation: &Observation, has_progress: bool) -> Option<Bottleneck> {
    let &Observation { is_paused, has_ready, is_throttled, busy_handlers, max_handlers, .. } = observation;
    if is_paused {
        Some(Bottleneck::Pause)
    } else if !has_ready {
        None
    } else if max_handlers > 0 && busy_handlers >= max_handlers {
        Some(Bottleneck::Handlers)
    } else if is_throttled {
        Some(Bottleneck::RateLimit)
    } else if max_handlers == 0 || !has_progress {
        // Either there is no run, or its future is not polled.
        Some(Bottleneck::Application)
    } else {
        None
    }
}

/// A message counts as hung once it has taken at least this long, and [`HANG_FACTOR`] times as long as the
/// average.
const MIN_HANG: Duration = Duration::from_secs(30);
const HANG_FACTOR: u32 = 10;
