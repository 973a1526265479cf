//! Writing a [`ConsumerLoad`] into a member's running info, and deriving one from any client library's
//! running info.

use std::{num::NonZeroU32, time::Duration};

use serde::{Deserialize, Serialize};

use super::load::{Bottleneck, ConsumerLoad, MessagePosition, MissingBroker};
use crate::{
    message::queue::MessageQueue,
    protocol::admin::running_info::{RunningInfo, TopicRates},
};

/// The value of the property [`LOAD`], as JSON. Other versions rely on these names.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct LoadReport {
    bottleneck: String,
    falling_behind: bool,
    period_ms: u64,
    succeeded: u64,
    failed: u64,
    lag: Option<u64>,
    lag_growth: Option<i64>,
    busy_handlers: usize,
    max_handlers: usize,
    processing_us: Option<u64>,
    max_rate: Option<NonZeroU32>,
    /// The topic, the broker, the queue id and the offset.
    message: Option<(String, String, u32, i64)>,
    overtaken: Option<u64>,
    /// The topic, the broker and the lag.
    missing_brokers: Vec<(String, String, u64)>,
}

impl ConsumerLoad {
    /// Adds this load to `info`: for our tools, and as text for people who read the output of `mqadmin`.
    pub(crate) fn add_to(&self, info: &mut RunningInfo) {
        let position = |MessagePosition { queue, offset, .. }: &MessagePosition| {
            (queue.topic().to_owned(), queue.broker().to_owned(), queue.id(), *offset)
        };
        let report = LoadReport {
            bottleneck: self.bottleneck.as_str().to_owned(),
            falling_behind: self.is_falling_behind,
            period_ms: self.period.as_millis().try_into().unwrap_or(u64::MAX),
            succeeded: self.succeeded,
            failed: self.failed,
            lag: self.lag,
            lag_growth: self.lag_growth,
            busy_handlers: self.busy_handlers,
            max_handlers: self.max_handlers,
            processing_us: self.processing_time.and_then(|time| time.as_micros().try_into().ok()),
            max_rate: self.max_rate,
            message: self.message.as_ref().map(position),
            overtaken: self.message.as_ref().and_then(|message| message.overtaken),
            missing_brokers: self
                .missing_brokers
                .iter()
                .map(|it| (it.topic.clone(), it.name.clone(), it.lag))
                .collect(),
        };
        let json = serde_json::to_string(&report).expect("it has no map");
        info.set(LOAD, json);
        info.set("bottleneck", format!("{}: {self}", self.bottleneck.as_str()));
    }

    /// The figures that Java's tools show.
    pub(crate) fn rates(&self) -> TopicRates {
        TopicRates {
            process_ms: self.processing_time.unwrap_or_default().as_secs_f64() * 1e3,
            succeeded_per_second: self.per_second(self.succeeded),
            failed_per_second: self.per_second(self.failed),
            ..TopicRates::default()
        }
    }

    /// The load of the member that has reported `info`. `None` if it has no figures.
    pub(crate) fn reported_in(info: &RunningInfo) -> Option<Self> {
        let Some(report) = info.get(LOAD).and_then(|json| serde_json::from_str::<LoadReport>(json).ok())
        else {
            return Self::estimate(info);
        };
        let position = |(topic, broker, id, offset): (String, String, u32, i64)| MessagePosition {
            queue: MessageQueue::new(topic, broker, id),
            offset,
            overtaken: report.overtaken,
        };
        let missing = |(topic, name, lag)| MissingBroker { name, topic, lag };
        // A later version may know further causes.
        let bottleneck = Bottleneck::ALL.into_iter().find(|known| known.as_str() == report.bottleneck);
        Some(Self {
            bottleneck: bottleneck.unwrap_or_default(),
            is_falling_behind: report.falling_behind,
            period: Duration::from_millis(report.period_ms),
            succeeded: report.succeeded,
            failed: report.failed,
            lag: report.lag,
            lag_growth: report.lag_growth,
            busy_handlers: report.busy_handlers,
            max_handlers: report.max_handlers,
            processing_time: report.processing_us.map(Duration::from_micros),
            max_rate: report.max_rate,
            message: report.message.map(position),
            missing_brokers: report.missing_brokers.into_iter().map(missing).collect(),
        })
    }

    /// Estimates the load from the averages that Java and Go report. These only reveal failures and busy
    /// threads.
    fn estimate(info: &RunningInfo) -> Option<Self> {
        if info.status_table.is_empty() {
            return None;
        }
        let sum = |of: fn(&TopicRates) -> f64| info.status_table.values().map(of).sum::<f64>();
        let succeeded = sum(|it| it.succeeded_per_second);
        let failed = sum(|it| it.failed_per_second);
        let busy = sum(|it| (it.succeeded_per_second + it.failed_per_second) * it.process_ms / 1e3);
        let number = |name| info.get(name)?.parse::<usize>().ok();
        let in_period = |per_second: f64| (per_second * AVERAGED.as_secs_f64()).round() as u64;
        let mut load = Self {
            period: AVERAGED,
            succeeded: in_period(succeeded),
            failed: in_period(failed),
            ..Self::default()
        };
        // Rates count messages, but times are per handler call, so their product is meaningless with batches.
        if number("consumeMessageBatchMaxSize").is_none_or(|size| size == 1) {
            load.busy_handlers = busy.round() as usize;
            load.max_handlers = number("PROP_THREADPOOL_CORE_SIZE").unwrap_or(0);
            load.processing_time = Duration::try_from_secs_f64(busy / (succeeded + failed)).ok();
        }
        if load.failed > load.succeeded && load.failed >= MIN_FAILED_MESSAGES {
            load.bottleneck = Bottleneck::Failures;
        } else if load.max_handlers > 0 && busy >= BUSY_FRACTION * load.max_handlers as f64 {
            load.bottleneck = Bottleneck::Handlers;
            load.busy_handlers = load.busy_handlers.min(load.max_handlers);
        }
        Some(load)
    }
}

/// The minimum number of failures needed to conclude that most attempts fail.
pub(crate) const MIN_FAILED_MESSAGES: u64 = 3;
const LOAD: &str = "load";
/// The time over which members average their rates.
const AVERAGED: Duration = Duration::from_secs(60);
/// The averages lag by up to 10 s, so a full pool seldom shows as exactly full.
const BUSY_FRACTION: f64 = 0.8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_is_read_as_it_was_written_and_an_unknown_cause_is_no_error() {
        let load = ConsumerLoad {
            bottleneck: Bottleneck::Key,
            is_falling_behind: true,
            period: Duration::from_secs(30),
            succeeded: 1,
            failed: 2,
            lag: Some(3),
            lag_growth: Some(-4),
            busy_handlers: 5,
            max_handlers: 6,
            processing_time: Some(Duration::from_micros(7)),
            max_rate: NonZeroU32::new(8),
            message: Some(MessagePosition {
                queue: MessageQueue::new("orders", "a", 9),
                offset: 10,
                overtaken: Some(11),
            }),
            missing_brokers: vec![MissingBroker { name: "b".into(), topic: "orders".into(), lag: 12 }],
        };
        let mut info = RunningInfo::default();
        assert_eq!(ConsumerLoad::reported_in(&info), None);
        load.add_to(&mut info);
        assert_eq!(ConsumerLoad::reported_in(&info), Some(load));
        info.set(LOAD, r#"{"bottleneck":"moon","phase":1}"#);
        assert_eq!(ConsumerLoad::reported_in(&info), Some(ConsumerLoad::default()));
    }

    #[test]
    fn the_averages_of_other_clients_show_failures_and_busy_threads_and_nothing_else() {
        for (threads, batch, succeeded, failed, expected) in [
            ("20", "1", 19.0, 0.0, Bottleneck::Handlers),
            ("20", "1", 5.0, 0.0, Bottleneck::Unknown),
            ("20", "32", 19.0, 0.0, Bottleneck::Unknown),
            ("-1", "1", 19.0, 0.0, Bottleneck::Unknown),
            ("20", "1", 0.0, 0.0, Bottleneck::Unknown),
            ("20", "1", 1.0, 2.0, Bottleneck::Failures),
        ] {
            let mut info = RunningInfo::default();
            info.set("PROP_THREADPOOL_CORE_SIZE", threads);
            info.set("consumeMessageBatchMaxSize", batch);
            let rates = TopicRates {
                process_ms: 1e3,
                succeeded_per_second: succeeded,
                failed_per_second: failed,
                ..TopicRates::default()
            };
            info.status_table.insert("orders".into(), rates);
            let load = ConsumerLoad::reported_in(&info).unwrap();
            assert_eq!(load.bottleneck, expected, "{load:?}");
        }
    }
}
