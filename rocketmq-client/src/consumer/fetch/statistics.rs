//! Recent pull and processing rates, for operators' tools. Pullers and deliveries update the counters, and a
//! group member samples them periodically. The atomic counters synchronise nothing.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

use crate::{protocol::admin::running_info::TopicRates, runtime::sync::Mutex};

/// A topic's running totals, with samples from the last hour.
pub(crate) struct TopicStatistics {
    /// A [`Total`] is an index into this array.
    totals: [AtomicU64; TOTALS],
    /// Earlier totals with their times, the oldest first. There is always at least one.
    samples: Mutex<VecDeque<(Instant, [u64; TOTALS])>>,
}

#[derive(Clone, Copy)]
enum Total {
    Pulls,
    PullMicros,
    Pulled,
    Succeeded,
    Failed,
    ProcessMicros,
}

impl TopicStatistics {
    pub(crate) fn new() -> Self {
        Self { totals: Default::default(), samples: Mutex::new([(Instant::now(), [0; TOTALS])].into()) }
    }

    pub(crate) fn pulled(&self, messages: usize, elapsed: Duration) {
        self.add(Total::Pulls, 1);
        self.add(Total::PullMicros, micros(elapsed));
        self.add(Total::Pulled, messages as u64);
    }

    pub(crate) fn processed(&self, result: Result<(), &str>, elapsed: Duration) {
        self.add(if result.is_ok() { Total::Succeeded } else { Total::Failed }, 1);
        self.add(Total::ProcessMicros, micros(elapsed));
    }

    /// Stores a sample of the totals, unless the last sample is younger than [`RESOLUTION`].
    pub(crate) fn sample(&self) {
        let mut samples = self.samples.lock();
        if samples.back().is_none_or(|(at, _)| at.elapsed() >= RESOLUTION) {
            samples.retain(|(at, _)| at.elapsed() <= HOUR);
            samples.push_back((Instant::now(), self.totals()));
        }
    }

    pub(crate) fn rates(&self) -> TopicRates {
        let samples = self.samples.lock();
        let (since, before) = samples.iter().rfind(|(at, _)| at.elapsed() >= MINUTE).unwrap_or(&samples[0]);
        let now = self.totals();
        let seconds = since.elapsed().as_secs_f64().max(1.0);
        let growth = |total: Total| now[total as usize].wrapping_sub(before[total as usize]) as f64;
        let succeeded = growth(Total::Succeeded);
        let failed = growth(Total::Failed);
        TopicRates {
            pull_ms: growth(Total::PullMicros) / 1e3 / growth(Total::Pulls).max(1.0),
            pulled_per_second: growth(Total::Pulled) / seconds,
            process_ms: growth(Total::ProcessMicros) / 1e3 / (succeeded + failed).max(1.0),
            succeeded_per_second: succeeded / seconds,
            failed_per_second: failed / seconds,
            failed_in_last_hour: now[Total::Failed as usize] - samples[0].1[Total::Failed as usize],
        }
    }

    fn add(&self, total: Total, amount: u64) {
        self.totals[total as usize].fetch_add(amount, Relaxed);
    }

    fn totals(&self) -> [u64; TOTALS] {
        self.totals.each_ref().map(|total| total.load(Relaxed))
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

const TOTALS: usize = Total::ProcessMicros as usize + 1;
const RESOLUTION: Duration = Duration::from_secs(10);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_hours(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rates_cover_the_last_minute_and_failures_the_last_hour() {
        let statistics = TopicStatistics::new();
        assert_eq!(statistics.rates(), TopicRates::default());
        for second in 0..7_200 {
            let scale = if second < 7_140 { 9 } else { 1 };
            statistics.pulled(3 * scale, Duration::from_millis(5));
            (0..2 * scale).for_each(|_| statistics.processed(Ok(()), Duration::from_millis(10)));
            statistics.processed(Err("no stock"), Duration::from_millis(40));
            tokio::time::advance(Duration::from_secs(1)).await;
            statistics.sample();
        }
        let expected = TopicRates {
            pull_ms: 5.0,
            pulled_per_second: 3.0,
            process_ms: 20.0,
            succeeded_per_second: 2.0,
            failed_per_second: 1.0,
            failed_in_last_hour: 3_600,
        };
        assert_eq!((statistics.rates(), statistics.samples.lock().len()), (expected, 361));
    }
}
