//! The numbers that a measurement gives.

use crate::Measurement;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Metric {
    /// The heading of its column, with the unit.
    pub(crate) heading: &'static str,
    /// `None` if it was not measured.
    pub(crate) of: fn(&Measurement) -> Option<f64>,
}

const fn metric(heading: &'static str, of: fn(&Measurement) -> Option<f64>) -> Metric {
    Metric { heading, of }
}

pub(crate) const RATE: Metric = metric("requests/s", |of| Some(of.requests as f64 * 1e9 / of.wall_ns as f64));
/// Without the JIT compiler, which a long-running JVM hardly needs.
pub(crate) const CPU: Metric = metric("CPU us/request", |of| {
    Some(per_request(of, of.cpu_ns.saturating_sub(of.jit_ns.unwrap_or(0))) / 1e3)
});
/// With the JIT compiler.
pub(crate) const CORE: Metric =
    metric("% of a core", |of| Some(of.cpu_ns as f64 * 100.0 / of.wall_ns as f64));
pub(crate) const BROKER_CPU: Metric =
    metric("broker's CPU us/request", |of| Some(per_request(of, of.broker_cpu_ns?) / 1e3));
pub(crate) const P50: Metric = metric("p50 us", |of| micros(of.p50_ns));
pub(crate) const P99: Metric = metric("p99 us", |of| micros(of.p99_ns));
pub(crate) const START: Metric = metric("start to first response ms", |of| Some(of.first_ns? as f64 / 1e6));
pub(crate) const THREADS: Metric = metric("threads", |of| Some(of.threads as f64));
pub(crate) const PEAK_MEMORY: Metric =
    metric("peak memory MiB", |of| Some(of.peak_rss_bytes as f64 / f64::from(1 << 20)));
pub(crate) const JIT: Metric =
    metric("JIT % of CPU", |of| Some(of.jit_ns? as f64 * 100.0 / of.cpu_ns.max(1) as f64));
pub(crate) const WRITES: Metric = metric("socket writes/request", |of| Some(per_request(of, of.writes?)));
pub(crate) const WRITES_AND_WAKES: Metric =
    metric("writes and eventfd wake-ups/request", |of| Some(per_request(of, of.writes? + of.wakes?)));
pub(crate) const FUTEXES: Metric = metric("futex calls/request", |of| Some(per_request(of, of.futexes?)));
pub(crate) const ALLOCATIONS: Metric =
    metric("allocations/request", |of| Some(per_request(of, of.allocations?)));
pub(crate) const HEAP: Metric = metric("heap bytes/pending request", |of| of.heap_per_pending);

fn per_request(measurement: &Measurement, count: u64) -> f64 {
    count as f64 / measurement.requests as f64
}

/// A percentile is zero if no request was timed.
fn micros(percentile_ns: u64) -> Option<f64> {
    (percentile_ns > 0).then_some(percentile_ns as f64 / 1e3)
}
