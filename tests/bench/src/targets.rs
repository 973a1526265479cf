//! The targets of the transport, the producer and the consumers. They are for maintainers, and not on the pages of figures.
//!
//! A must with an uneven value, such as 2.83, is a limit against regression: a figure that a full run has measured.

use std::fmt::Write;

use crate::{
    Load,
    clients::offsets,
    codec::CodecOperation,
    comparison::{Part, Rounds, find, with_pending},
    foreign::JAVA_BATCHES,
    metric::{self, Metric},
    plan::{HANDSHAKES, OFFSET_CLIENTS, TLS_CLIENTS},
    quartiles::Quartiles,
};

pub(crate) const OURS: &str = "ours";
/// The load of most targets.
pub(crate) const MOST: Load = Load::new(256, 128, 1);
const ONE: Load = Load::new(1, 128, 1);
const FEW: Load = Load::new(16, 128, 1);
const TWO_WORKERS: Load = Load::new(256, 128, 2);
/// The loads at which the targets of the transport compare times.
pub(crate) const LOADS: [Load; 3] = [ONE, MOST, TWO_WORKERS];
/// The same of the producer. It has the default number of workers on two cores.
pub(crate) const PRODUCER_LOADS: [Load; 3] =
    [Load::new(1, 1_024, 2), Load::new(16, 1_024, 2), Load::new(256, 1_024, 2)];
/// The load of the target for `submit` without keys.
pub(crate) const SUBMIT_LOAD: Load = Load::new(4_096, 100, 2);
/// The loads of the producers with automatic batches.
pub(crate) const BATCH_LOADS: [Load; 2] = [SUBMIT_LOAD, Load::new(256, 1_024, 2)];
/// The loads of ordered sends. Java has one message in flight for each queue under any load.
pub(crate) const ORDERED_LOADS: [Load; 2] = [Load::new(4_096, 100, 2), Load::new(4_096, 1_024, 2)];
/// The load of the producers of transactions. Java's needs a thread for each.
pub(crate) const TRANSACTION_LOAD: Load = Load::new(16, 1_024, 2);
/// The load of the consumers. Java's consumer has as many threads by default.
pub(crate) const CONSUMER_LOAD: Load = Load::new(20, 1_024, 2);
/// The load of consumers with handlers that wait.
pub(crate) const WAITING_LOAD: Load = Load::new(256, 1_024, 2);
/// The must and the goal of a consumer's peak memory, divided by that of Java's.
pub(crate) const MEMORY_BOUNDS: (f64, f64) = (0.06, 0.04);
pub(crate) const MANY_PENDING: usize = 100_000;

/// A figure with its bounds: the one that it must reach, and the one that is the goal.
pub(crate) struct PerformanceTarget {
    figure: String,
    /// The must and the goal. `None` for a figure that is only reported.
    bounds: Option<(f64, f64)>,
    is_minimum: bool,
    measured: Option<Quartiles>,
}

impl PerformanceTarget {
    /// The bounds are maxima, unless the goal is the higher one.
    pub(crate) fn new(
        (figure, must, goal, measured): (impl Into<String>, f64, f64, Option<Quartiles>),
    ) -> Self {
        Self { figure: figure.into(), bounds: Some((must, goal)), is_minimum: goal > must, measured }
    }

    /// A minimum without a further goal.
    pub(crate) fn at_least(figure: &str, must: f64, measured: Option<Quartiles>) -> Self {
        Self { is_minimum: true, ..Self::new((figure, must, must, measured)) }
    }

    /// A figure without bounds.
    pub(crate) const fn reported(figure: String, measured: Option<Quartiles>) -> Self {
        Self { figure, bounds: None, is_minimum: false, measured }
    }

    /// Whether the target is met, by the median as it is shown.
    fn verdict(&self) -> &'static str {
        let Some(Quartiles { median, .. }) = self.measured else { return "not measured" };
        let Some((must, goal)) = self.bounds else { return "no target" };
        let unit = 10_f64.powi(digits(median) as i32);
        let median = (median * unit).round() / unit;
        let reaches = |bound| if self.is_minimum { median >= bound } else { median <= bound };
        match (reaches(must), reaches(goal)) {
            (_, true) if goal != must => "goal",
            (true, _) => "must",
            _ => "**no**",
        }
    }
}

pub(crate) fn of_transport(
    all: &[Rounds],
    [encode, decode]: &[CodecOperation; 2],
    call_future_bytes: usize,
) -> Vec<PerformanceTarget> {
    let metric = |part, load, client: &str, metric| find(all, part, load)?.metric(client, metric);
    let count = |load, counted| metric(Part::Counts, load, OURS, counted);
    let ratio = |load, to, metric| find(all, Part::Transports, load)?.ratio(OURS, to, metric);
    let [one, many] = [1, MANY_PENDING].map(|pending| with_pending(OURS, pending));
    let beside_pending = find(all, Part::Pending, MOST).and_then(|at| at.ratio(&many, &one, metric::CPU));
    let rows = [
        (
            "requests/s at 256 in flight, 1 worker, ÷ raw-full",
            0.81,
            1.0,
            ratio(MOST, "raw-full", metric::RATE),
        ),
        ("the same with 2 workers", 0.72, 1.0, ratio(TWO_WORKERS, "raw-full", metric::RATE)),
        ("p50 at 1 in flight, ÷ ping-pong", 1.25, 1.15, ratio(ONE, "ping-pong", metric::P50)),
        ("CPU per request at 256, ÷ raw", 2.83, 1.6, ratio(MOST, "raw", metric::CPU)),
        ("p99 at 256, ÷ own p50", 2.0, 1.8, metric(Part::Transports, MOST, OURS, metric::TAIL)),
        ("socket writes per request at 256", 0.05, 0.02, count(MOST, metric::WRITES)),
        ("socket writes per request at 16", 0.25, 0.15, count(FEW, metric::WRITES)),
        ("allocations per request", 4.0, 3.0, count(MOST, metric::ALLOCATIONS)),
        (
            "heap bytes per pending request, its task included, body shared",
            900.0,
            600.0,
            metric(Part::Heap, MOST, &many, metric::HEAP),
        ),
        ("bytes of the call future", 512.0, 384.0, Quartiles::of([call_future_bytes as f64])),
        ("CPU per request with 100 k pending on one connection, ÷ with 1", 1.15, 1.08, beside_pending),
        ("JSON encode of a send, ÷ a hand-rolled writer", 1.6, 1.1, Some(encode.ratio)),
        ("JSON decode of its response, ÷ a one-pass parser", 1.6, 1.2, Some(decode.ratio)),
    ];
    rows.map(PerformanceTarget::new).into()
}

pub(crate) fn of_tls(all: &[Rounds]) -> Vec<PerformanceTarget> {
    let [resume, connect] = HANDSHAKES;
    let ratio = |load, metric| find(all, Part::Tls, load)?.ratio_of_ratios(TLS_CLIENTS, metric);
    let handshake = find(all, Part::Handshakes, ONE).and_then(|at| at.ratio(resume, connect, metric::P50));
    let rows = [
        (
            "CPU over TLS ÷ plain text at 256 in flight, ÷ the same of a raw pipe",
            1.15,
            1.0,
            ratio(MOST, metric::CPU),
        ),
        ("the same at 16 in flight", 1.15, 1.0, ratio(FEW, metric::CPU)),
        (
            "requests/s over TLS ÷ plain text at 256, ÷ the same of a raw pipe",
            0.87,
            1.0,
            ratio(MOST, metric::RATE),
        ),
        ("time of a connection with a resumed session ÷ without", 1.0, 0.8, handshake),
    ];
    rows.map(PerformanceTarget::new).into()
}

pub(crate) fn of_offsets(all: &[Rounds]) -> Vec<PerformanceTarget> {
    let [call, requests] = OFFSET_CLIENTS;
    let beside_silence = with_pending(call, offsets::QUEUES as usize);
    let ratio = |part, client: &str, to, metric| find(all, part, offsets::LOAD)?.ratio(client, to, metric);
    let rows = [
        ("time ÷ single requests", 1.15, 1.05, ratio(Part::Offsets, call, requests, metric::DELAYS)),
        ("CPU ÷ single requests", 1.5, 1.2, ratio(Part::Offsets, call, requests, metric::CPU)),
        (
            "allocations ÷ single requests",
            2.84,
            2.0,
            ratio(Part::OffsetCounts, call, requests, metric::ALLOCATIONS),
        ),
        (
            "time beside a silent broker ÷ without",
            1.05,
            1.02,
            ratio(Part::Offsets, &beside_silence, call, metric::DELAYS),
        ),
    ];
    let rows = rows.map(|(figure, must, goal, measured)| {
        (format!("offsets of 4,096 queues: {figure}"), must, goal, measured)
    });
    rows.map(PerformanceTarget::new).into()
}

pub(crate) fn of_producer(all: &[Rounds]) -> Vec<PerformanceTarget> {
    let bounds = [
        // CPU ÷ raw producer, CPU ÷ Java client, socket writes, futex calls.
        ((1.75, 1.3), (0.36, 0.26), 1.1, 0.1),
        ((1.75, 1.3), (0.4, 0.3), 0.5, 0.4),
        ((1.45, 1.0), (0.45, 0.3), 0.5, 0.6),
    ];
    let mut targets = Vec::new();
    for (load, (raw, java, writes, futexes)) in PRODUCER_LOADS.into_iter().zip(bounds) {
        let in_flight = load.in_flight;
        let cpu = |client, to| find(all, Part::Producers, load)?.ratio(client, to, metric::CPU);
        let calls = |metric| find(all, Part::SystemCalls, load)?.metric("producer", metric);
        let rows = [
            ("CPU per message ÷ raw producer", raw.0, raw.1, cpu("producer", "raw-producer")),
            ("CPU per message ÷ Java client", java.0, java.1, cpu("producer", "java")),
            ("CPU per message of rmq produce ÷ its own", 1.2, 1.1, cpu("rmq", "producer")),
            ("socket writes per message", writes, writes, calls(metric::WRITES)),
            (
                "socket writes and wake-ups by eventfd per message",
                writes,
                writes,
                calls(metric::WRITES_AND_WAKES),
            ),
            ("futex calls per message", futexes, futexes, calls(metric::FUTEXES)),
        ];
        let rows = rows.map(|(figure, must, goal, measured)| {
            (format!("producer at {in_flight} in flight: {figure}"), must, goal, measured)
        });
        targets.extend(rows.map(PerformanceTarget::new));
    }
    let whole = |load, metric| find(all, Part::Producers, load)?.metric("producer", metric);
    let [one, .., most] = PRODUCER_LOADS;
    let submit = find(all, Part::Batches, SUBMIT_LOAD)
        .and_then(|rounds| rounds.ratio("submitting-producer", JAVA_BATCHES, metric::CPU));
    let rows = [
        ("submit without keys, 4,096 × 100 bytes: CPU ÷ Java client with autoBatch", 0.8, 0.5, submit),
        ("producer: process start to first acknowledged message, ms", 25.0, 25.0, whole(one, metric::START)),
        ("producer: threads, with 2 workers", 4.0, 4.0, whole(most, metric::THREADS)),
        ("producer: peak memory at 256 in flight, MiB", 15.2, 15.0, whole(most, metric::PEAK_MEMORY)),
    ];
    targets.extend(rows.map(PerformanceTarget::new));
    targets.extend(of_order_and_transactions(all));
    targets
}

fn of_order_and_transactions(all: &[Rounds]) -> impl Iterator<Item = PerformanceTarget> {
    let rate = |part, load, client| find(all, part, load)?.ratio(client, "java", metric::RATE);
    let ordered = ORDERED_LOADS.map(|load| {
        let figure =
            format!("ordered sends, {} bytes: messages/s ÷ Java with one sender per queue", load.body);
        (figure, 10.0, 30.0, rate(Part::Ordered, load, "ordered-producer"))
    });
    let transactions = rate(Part::Transactions, TRANSACTION_LOAD, "transactions");
    let transactions = ("transactions/s ÷ Java client".to_owned(), 0.97, 1.3, transactions);
    ordered.into_iter().chain([transactions]).map(PerformanceTarget::new)
}

/// The targets on loopback. Those of the rates are in [`network`](crate::network).
pub(crate) fn of_consumers(all: &[Rounds]) -> Vec<PerformanceTarget> {
    let target = |part, client, metric: Metric, (must, goal)| {
        let rounds = all.iter().find(|rounds| rounds.part == part);
        let measured = rounds.and_then(|rounds| rounds.ratio(client, "java", metric));
        let from = if part == Part::Receipts { ", send to receipt" } else { "" };
        PerformanceTarget::new((format!("{client}{from}: {} ÷ java", metric.heading), must, goal, measured))
    };
    let mut targets = vec![target(Part::Consumers, "consumer", metric::CPU, (1.0, 0.6))];
    for client in ["pull-consumer", "group-consumer", "consumer"] {
        targets.push(target(Part::Consumers, client, metric::PEAK_MEMORY, MEMORY_BOUNDS));
        let must = if client == "consumer" { 1.03 } else { 1.0 };
        targets.push(target(Part::Receipts, client, metric::P50, (must, 1.0)));
    }
    targets
}

/// The targets as a table in Markdown.
pub(crate) fn table(targets: &[PerformanceTarget]) -> String {
    let mut table = String::from(
        "| figure | must | goal | measured | quartiles | least to most | met |\n|---|---|---|---|---|---|---|\n",
    );
    for target in targets {
        let PerformanceTarget { figure, bounds, measured, .. } = target;
        let [must, goal] =
            bounds.map_or_else(Default::default, |(must, goal)| [must, goal].map(|bound| bound.to_string()));
        let measured =
            measured.map_or_else(Default::default, |Quartiles { min, lower, median, upper, max }| {
                let range = |from, to| format!("{} – {}", number(from), number(to));
                [number(median), range(lower, upper), range(min, max)]
            });
        // Writing to a string does not fail.
        _ = writeln!(
            table,
            "| {figure} | {must} | {goal} | {} | {} |",
            measured.join(" | "),
            target.verdict()
        );
    }
    table
}

pub(crate) fn number(value: f64) -> String {
    format!("{value:.*}", digits(value))
}

/// The significant digits after the point.
const fn digits(value: f64) -> usize {
    match value {
        0.0 | 100.0.. => 0,
        10.0.. => 1,
        0.1.. => 2,
        _ => 4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_judged_by_the_number_that_is_shown() {
        for (must, goal, measured, verdict) in [
            (0.85, 1.1, Some(1.2), "goal"),
            (0.85, 1.1, Some(0.846), "must"),
            (0.85, 1.1, Some(0.844), "**no**"),
            (4.0, 3.0, Some(3.0003), "goal"),
            (4.0, 3.0, Some(3.1), "must"),
            (4.0, 3.0, Some(4.1), "**no**"),
            (4.0, 3.0, None, "not measured"),
            (4.0, 4.0, Some(3.0), "must"),
        ] {
            let target = PerformanceTarget::new(("", must, goal, Quartiles::of(measured)));
            assert_eq!(target.verdict(), verdict, "{measured:?}");
        }
    }

    #[test]
    fn a_figure_without_bounds_has_a_row_and_is_not_judged() {
        let text = table(&[PerformanceTarget::reported("CPU".to_owned(), Quartiles::of([0.67]))]);
        assert!(text.ends_with("| CPU |  |  | 0.67 | 0.67 – 0.67 | 0.67 – 0.67 | no target |\n"), "{text}");
    }
}
