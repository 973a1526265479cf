//! The summary at the end of the report.

use std::{fmt, time::Duration};

use rocketmq_client::{SendStatus, UnconfirmedCommits};
use serde::Serialize;

use super::{
    in_flight::InFlightSnapshot,
    stats::{SendMode, SendStats},
};
use crate::output::json::{in_order, micros};

/// What the summary needs to know about a run, besides the outcomes of its sends.
#[derive(Debug)]
pub(crate) struct RunEnd {
    /// From the first send to the end of the last one.
    pub(crate) elapsed: Duration,
    /// Whether an interrupt came before the end of the input.
    pub(crate) interrupted: bool,
    /// The number of messages whose send was not started, if it is known.
    pub(crate) not_started: Option<u64>,
    /// The line at which to continue a file that has an order, unless all of it was sent.
    pub(crate) continue_at_line: Option<u64>,
    /// The sends that ended without a response which may still come.
    pub(crate) in_flight: Option<InFlightSnapshot>,
    pub(crate) unconfirmed: Option<UnconfirmedCommits>,
}

/// The last line of a JSON report; its text is the summary of a text report.
#[derive(Debug, Serialize)]
pub(crate) struct RunSummary {
    event: &'static str,
    /// The number of sends.
    messages: u64,
    outcome: OutcomeCounts,
    /// Counts of stored messages that were not replicated or flushed, by status. Omitted if there are none.
    #[serde(serialize_with = "in_order", skip_serializing_if = "Vec::is_empty")]
    status: Vec<(&'static str, u64)>,
    /// Failed sends by stage.
    #[serde(serialize_with = "in_order")]
    stage: Vec<(&'static str, u64)>,
    /// Failed sends by certainty.
    #[serde(serialize_with = "in_order")]
    certainty: Vec<(&'static str, u64)>,
    interrupted: bool,
    /// Null if the number is not known.
    not_started: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    continue_at_line: Option<u64>,
    #[serde(flatten)]
    bytes: SucceededBytes,
    elapsed_us: u64,
    /// Successful sends per second.
    rate_per_s: f64,
    /// Null without a successful send.
    latency_us: Option<Latency>,
    /// Omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    in_flight: Option<InFlightSnapshot>,
    /// Omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    unconfirmed_commits: Option<CommitList>,
}

#[derive(Debug, Serialize)]
struct CommitList {
    count: usize,
    msg_ids: Vec<String>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct OutcomeCounts {
    #[serde(flatten)]
    succeeded: SucceededCount,
    failed: u64,
}

/// The number of successful sends, under the name of their outcome.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum SucceededCount {
    Stored(u64),
    Written(u64),
}

/// The bytes of the bodies of successful sends, under the name of their outcome.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum SucceededBytes {
    StoredBytes(u64),
    WrittenBytes(u64),
}

/// Percentiles in microseconds, exact to a thousandth.
#[derive(Clone, Copy, Debug, Serialize)]
struct Latency {
    p50: u64,
    p90: u64,
    p99: u64,
    p999: u64,
    max: u64,
}

impl RunSummary {
    pub(crate) fn new(stats: &SendStats, end: RunEnd) -> Self {
        let seconds = end.elapsed.as_secs_f64();
        let rate = if seconds > 0.0 { stats.succeeded as f64 / seconds } else { 0.0 };
        let at = |quantile| stats.latency.value_at_quantile(quantile);
        let latency = || Latency {
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p999: at(0.999),
            max: stats.latency.max(),
        };
        let (succeeded, bytes) = match stats.mode {
            SendMode::Acknowledged => {
                (SucceededCount::Stored(stats.succeeded), SucceededBytes::StoredBytes(stats.bytes))
            }
            SendMode::Oneway => {
                (SucceededCount::Written(stats.succeeded), SucceededBytes::WrittenBytes(stats.bytes))
            }
        };
        Self {
            event: "summary",
            messages: stats.ended(),
            outcome: OutcomeCounts { succeeded, failed: stats.failed },
            status: stats.statuses.clone().into_iter().collect(),
            stage: stats.stages.iter().map(|(stage, count)| (stage.as_str(), *count)).collect(),
            certainty: stats.certainties.iter().map(|(certainty, count)| (*certainty, *count)).collect(),
            interrupted: end.interrupted,
            not_started: end.not_started,
            continue_at_line: end.continue_at_line,
            bytes,
            elapsed_us: micros(end.elapsed),
            rate_per_s: (rate * 10.0).round() / 10.0,
            latency_us: (!stats.latency.is_empty()).then(latency),
            in_flight: end.in_flight,
            unconfirmed_commits: end
                .unconfirmed
                .map(|commits| CommitList { count: commits.count, msg_ids: commits.message_ids }),
        }
    }

    /// The number of failed sends.
    pub(crate) const fn failures(&self) -> u64 {
        self.outcome.failed
    }
}

impl fmt::Display for RunSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.elapsed_us as f64 / 1e6;
        let (succeeded, outcome) = match self.outcome.succeeded {
            SucceededCount::Stored(count) => (count, "stored"),
            SucceededCount::Written(count) => (count, "written"),
        };
        let (SucceededBytes::StoredBytes(bytes) | SucceededBytes::WrittenBytes(bytes)) = self.bytes;
        write!(f, "{succeeded} of {} messages {outcome} ({bytes} bytes)", self.messages)?;
        write!(f, " in {seconds:.3} s, {} messages/s", self.rate_per_s)?;
        for (status, count) in &self.status {
            let lack = if *status == SendStatus::FlushDiskTimeout.as_str() {
                "flushed to disk"
            } else {
                "replicated"
            };
            write!(f, "\n{count} of them not {lack} ({status})")?;
        }
        if let Some(latency) = self.latency_us {
            write!(f, "\n{latency}")?;
        }
        if self.outcome.failed > 0 {
            write!(f, "\n{} failed, by stage:", self.outcome.failed)?;
            pairs(f, &self.stage)?;
            f.write_str("; by certainty:")?;
            pairs(f, &self.certainty)?;
        }
        if let Some(CommitList { count, .. }) = &self.unconfirmed_commits {
            write!(f, "\n{count} commits unconfirmed")?;
        }
        match (self.interrupted, self.not_started) {
            (true, Some(left)) => write!(f, "\ninterrupted; {left} messages were not sent")?,
            (true, None) => f.write_str("\ninterrupted; the rest of the input was not sent")?,
            (false, _) => {}
        }
        if let Some(line) = self.continue_at_line {
            write!(f, "\ncontinue at line {line}, as with `tail -n +{line} FILE | rmq produce --file -`")?;
        }
        match &self.in_flight {
            Some(in_flight) => write!(f, "\n{in_flight}"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Latency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [p50, p90, p99, p999, max] =
            [self.p50, self.p90, self.p99, self.p999, self.max].map(|us| us as f64 / 1e3);
        write!(f, "latency ms: p50 {p50:.3}  p90 {p90:.3}  p99 {p99:.3}  p99.9 {p999:.3}  max {max:.3}")
    }
}

fn pairs(f: &mut fmt::Formatter<'_>, pairs: &[(&str, u64)]) -> fmt::Result {
    pairs.iter().enumerate().try_for_each(|(index, (name, count))| {
        write!(f, "{} {name} {count}", if index == 0 { "" } else { "," })
    })
}

#[cfg(test)]
mod tests {
    use rocketmq_transport::{Certainty, Stage};

    use super::*;

    fn end(elapsed: Duration) -> RunEnd {
        RunEnd {
            elapsed,
            interrupted: false,
            not_started: Some(0),
            continue_at_line: None,
            in_flight: None,
            unconfirmed: None,
        }
    }

    #[test]
    fn the_summary_counts_by_outcome_stage_and_certainty() {
        let mut stats = SendStats::new(SendMode::Acknowledged);
        for elapsed_us in 1..=100 {
            stats.add_success(10, Duration::from_micros(elapsed_us));
        }
        stats.add_failure(Stage::AwaitingResponse, Certainty::Unknown);
        stats.add_failure(Stage::Connect, Certainty::NotSent);
        stats.add_failure(Stage::AwaitingResponse, Certainty::Unknown);
        let summary = RunSummary::new(&stats, end(Duration::from_secs(2)));
        let json = serde_json::to_string(&summary).unwrap();
        assert_eq!(
            json,
            r#"{"event":"summary","messages":103,"outcome":{"stored":100,"failed":3},"#.to_owned()
                + r#""stage":{"Connect":1,"AwaitingResponse":2},"certainty":{"NotSent":1,"Unknown":2},"#
                + r#""interrupted":false,"not_started":0,"stored_bytes":1000,"elapsed_us":2000000,"rate_per_s":50.0,"#
                + r#""latency_us":{"p50":50,"p90":90,"p99":99,"p999":100,"max":100}}"#
        );
        let text = summary.to_string();
        assert!(text.contains("100 of 103 messages stored (1000 bytes) in 2.000 s, 50 messages/s"), "{text}");
        assert!(
            text.contains(
                "3 failed, by stage: Connect 1, AwaitingResponse 2; by certainty: NotSent 1, Unknown 2"
            ),
            "{text}"
        );
    }

    #[test]
    fn a_run_without_a_stored_message_has_no_latency_and_no_rate() {
        let mut stats = SendStats::new(SendMode::Acknowledged);
        stats.add_failure(Stage::Route, Certainty::NotSent);
        let json = serde_json::to_value(RunSummary::new(&stats, end(Duration::ZERO))).unwrap();
        assert_eq!(json["latency_us"], serde_json::Value::Null);
        assert_eq!(json["rate_per_s"], 0.0);
    }

    #[test]
    fn a_one_way_run_counts_written_messages() {
        let mut stats = SendStats::new(SendMode::Oneway);
        stats.add_success(10, Duration::from_micros(5));
        let summary = RunSummary::new(&stats, end(Duration::from_secs(1)));
        let json = serde_json::to_value(&summary).unwrap();
        assert_eq!(json["outcome"], serde_json::json!({ "written": 1, "failed": 0 }));
        assert_eq!((&json["written_bytes"], json.get("stored_bytes")), (&10.into(), None));
        assert!(summary.to_string().starts_with("1 of 1 messages written (10 bytes)"), "{summary}");
    }

    #[test]
    fn the_summary_of_an_interrupted_run_has_the_number_of_messages_left() {
        let stats = SendStats::new(SendMode::Acknowledged);
        let text = |not_started| {
            let end = RunEnd { interrupted: true, not_started, ..end(Duration::ZERO) };
            RunSummary::new(&stats, end).to_string()
        };
        assert!(text(Some(7)).contains("interrupted; 7 messages were not sent"));
        assert!(text(None).contains("the rest of the input was not sent"));
    }
}
