//! The samples of the last minute, and the load that follows from them.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use super::{
    cause::Cause,
    observation::{Observation, OutcomeCounts},
};
use crate::observe::{
    load::{Bottleneck, ConsumerLoad},
    load_report::MIN_FAILED_MESSAGES,
};

#[derive(Debug, Default)]
pub(super) struct History {
    /// The samples of the last two periods, oldest first.
    samples: VecDeque<Sample>,
    /// The lowest lag since the consumer last kept up.
    lowest_lag: Option<u64>,
}

#[derive(Debug)]
struct Sample {
    at: Instant,
    cause: Cause,
    busy_handlers: usize,
    lag: Option<u64>,
    outcomes: OutcomeCounts,
}

impl History {
    /// Adds a sample, and returns the load up to it.
    pub(super) fn add(&mut self, observation: &Observation, cause: Cause, now: Instant) -> ConsumerLoad {
        let &Observation { busy_handlers, max_handlers, max_rate, lag, outcomes, .. } = observation;
        if self.samples.len() > 2 * PERIOD {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { at: now, cause, busy_handlers, lag, outcomes });
        let first = self.before(PERIOD).unwrap_or(&self.samples[0]);
        let period = now - first.at;
        let succeeded = outcomes.succeeded - first.outcomes.succeeded;
        let failed = outcomes.failed - first.outcomes.failed;
        let failed_messages = outcomes.failed_messages - first.outcomes.failed_messages;
        let Cause { bottleneck, message } = if failed > succeeded && failed_messages >= MIN_FAILED_MESSAGES {
            // Failures also keep handlers busy and queues waiting.
            Cause { bottleneck: Bottleneck::Failures, message: None }
        } else {
            self.prevailing_cause()
        };
        let busy =
            self.recent().map(|it| it.busy_handlers).sum::<usize>() as f64 / self.recent().len() as f64;
        // Little's law, which needs no clock for each message.
        let seconds = busy * period.as_secs_f64() / (succeeded + failed) as f64;
        let mut load = ConsumerLoad {
            bottleneck,
            is_falling_behind: false,
            period,
            succeeded,
            failed,
            lag,
            lag_growth: lag.zip(first.lag).map(|(now, before)| now.wrapping_sub(before).cast_signed()),
            busy_handlers: busy.round() as usize,
            max_handlers,
            processing_time: Duration::try_from_secs_f64(seconds).ok().filter(|_| max_handlers > 0),
            max_rate,
            message,
            missing_brokers: Vec::new(),
        };
        self.lowest_lag = match bottleneck {
            Bottleneck::Nothing => lag,
            _ => self.lowest_lag.into_iter().chain(lag).min(),
        };
        load.is_falling_behind = bottleneck != Bottleneck::Nothing && self.has_growing_lag(&load);
        load
    }

    /// Returns the cause shared by more than half of the recent samples, with the details of the latest such
    /// sample.
    fn prevailing_cause(&self) -> Cause {
        let samples = self.recent().len();
        let prevails = |bottleneck: &Bottleneck| {
            2 * self.recent().filter(|it| it.cause.bottleneck == *bottleneck).count() > samples
        };
        let prevailing = Bottleneck::ALL.into_iter().find(prevails).filter(|_| samples >= MIN_SAMPLES);
        match self.recent().find(|it| Some(it.cause.bottleneck) == prevailing) {
            Some(latest) => latest.cause.clone(),
            None => Cause { bottleneck: Bottleneck::Unknown, message: None },
        }
    }

    fn has_growing_lag(&self, load: &ConsumerLoad) -> bool {
        let lag_before = |samples| self.before(samples)?.lag;
        let (Some(oldest), Some(middle), Some(lag), Some(lowest)) =
            (lag_before(2 * PERIOD), lag_before(PERIOD), load.lag, self.lowest_lag)
        else {
            return false;
        };
        // After a burst the lag is higher than before, but the consumer has not been limited for the whole
        // minute.
        let unlimited = self.samples.iter().filter(|it| it.cause.bottleneck == Bottleneck::Nothing).count();
        // The lag of a busy consumer that keeps up also rises now and then.
        let noise = MIN_GROWTH.max((load.per_second(load.ended()) * NOISE.as_secs_f64()) as u64);
        oldest < middle && middle < lag && unlimited <= MIN_SAMPLES && lag - lowest >= noise
    }

    /// The samples of the last period, the latest first.
    fn recent(&self) -> impl ExactSizeIterator<Item = &Sample> {
        self.samples.iter().rev().take(PERIOD)
    }

    /// The sample that is this many before the latest.
    fn before(&self, samples: usize) -> Option<&Sample> {
        self.samples.iter().nth_back(samples)
    }
}

/// The number of samples in 30 s.
pub(super) const PERIOD: usize = 28;
/// The minimum number of samples for a diagnosis.
const MIN_SAMPLES: usize = 5;
/// The lag counts as growing only if it exceeds its minimum by this many messages, and by as many as the
/// consumer handles in [`NOISE`].
const MIN_GROWTH: u64 = 10;
const NOISE: Duration = Duration::from_secs(5);
