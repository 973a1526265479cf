//! The thresholds: the figures that fail a run when they are beyond their limits.
//!
//! They are counts, memory, and the main ratios to Java. A ratio of times moves by a fifth between
//! runs of the same code, so its limit is a third worse than the measured figure.
//!
//! A [`Threshold`] names a figure of a comparison, and gives a [`Check`] once the section has run. Groups,
//! the grid, the idle member and the failure scenarios have no comparisons, so they make their own checks.

use std::fmt;

use self::Limit::{AtLeast, AtMost};
use crate::{
    Load,
    comparison::{Comparison, Part, Rounds, find, with_pending},
    loads::{CONSUMER_LOAD, FEW, MANY_PENDING, MOST, PRODUCER_LOADS},
    metric::{ALLOCATIONS, CPU, HEAP, Metric, PEAK_MEMORY, RATE, THREADS, WRITES},
    network::{GROUP, POP, PULL, Scenario},
    plan::OURS,
    quartiles::Quartiles,
    report,
    suite::Section,
};

/// The thresholds of a section's comparisons.
pub(crate) fn of(section: Section) -> Vec<Threshold> {
    let producer = |part, metric, limit| Threshold::new(part, PRODUCER_LOADS[2], "producer", metric, limit);
    let consumer = |scenario, client, metric, limit| {
        Threshold::new(Part::Network(scenario), CONSUMER_LOAD, client, metric, limit)
    };
    match section {
        Section::Transport => vec![
            Threshold::new(Part::Counts, FEW, OURS, WRITES, AtMost(0.25)),
            Threshold::new(Part::Counts, MOST, OURS, WRITES, AtMost(0.05)),
            Threshold::new(Part::Counts, MOST, OURS, ALLOCATIONS, AtMost(1.5)),
            Threshold::new(Part::Heap, MOST, &with_pending(OURS, MANY_PENDING), HEAP, AtMost(900.0)),
        ],
        Section::Producers => vec![
            producer(Part::Producers, CPU, Limit::third_above(0.41)).divided_by("java"),
            producer(Part::Producers, PEAK_MEMORY, AtMost(18.0)),
            producer(Part::Producers, THREADS, AtMost(4.0)),
            producer(Part::SystemCalls, WRITES, AtMost(0.5)),
        ],
        Section::Network => vec![
            // The processors limit our rate here, and the round trip limits Java's. So the ratio depends on
            // the machine, and the limit follows the measured figure for slow cores.
            consumer(Scenario::Backlog, GROUP, RATE, Limit::third_below(10.8)).divided_by("java"),
            consumer(Scenario::Backlog, PULL, RATE, Limit::third_below(9.9)).divided_by("java"),
            consumer(Scenario::Old, GROUP, RATE, Limit::third_below(14.4)).divided_by("java"),
            consumer(Scenario::Old, PULL, RATE, Limit::third_below(15.0)).divided_by("java"),
            consumer(Scenario::Pop, POP, RATE, Limit::third_below(3.6)).divided_by("java"),
            // These are not ratios, because Java's memory depends on that of the machine.
            consumer(Scenario::Backlog, GROUP, PEAK_MEMORY, AtMost(24.0)),
            consumer(Scenario::Backlog, PULL, PEAK_MEMORY, AtMost(22.7)),
            consumer(Scenario::Pop, POP, PEAK_MEMORY, AtMost(20.0)),
        ],
        Section::Tls
        | Section::Groups
        | Section::Consumers
        | Section::Pinned
        | Section::Grid
        | Section::Idle
        | Section::Trouble
        | Section::Tools => Vec::new(),
    }
}

/// The peak memory in MiB of a member with 1,000 queues. Their backlogs fill its buffer of 16 MiB.
pub(crate) const MEMBER_MEMORY: Limit = AtMost(80.0);
/// The requests of an idle member, divided by those of Java's.
pub(crate) const IDLE_REQUESTS: Limit = AtMost(1.0);

/// Leaves only the comparisons and clients that `thresholds` need.
pub(crate) fn retain_needed(thresholds: &[Threshold], comparisons: &mut Vec<Comparison>) {
    comparisons.retain_mut(|Comparison { part, load, clients, .. }| {
        let own = thresholds.iter().filter(|threshold| threshold.part == *part && threshold.load == *load);
        let needed = Vec::from_iter(own.flat_map(Threshold::clients));
        clients.retain(|client| needed.contains(&client.name.as_str()));
        !clients.is_empty()
    });
}

/// The checks as a table in Markdown.
pub(crate) fn table(checks: &[Check]) -> String {
    report::table(
        &["figure", "must be", "measured", "verdict"].map(str::to_owned),
        checks.iter().map(Check::cells),
    )
}

/// A figure of a comparison, and its limit.
pub(crate) struct Threshold {
    pub(crate) part: Part,
    load: Load,
    client: String,
    /// The other client, if the figure is a ratio.
    divisor: Option<&'static str>,
    metric: Metric,
    limit: Limit,
}

impl Threshold {
    fn new(part: Part, load: Load, client: &str, metric: Metric, limit: Limit) -> Self {
        Self { part, load, client: client.to_owned(), divisor: None, metric, limit }
    }

    fn divided_by(self, client: &'static str) -> Self {
        Self { divisor: Some(client), ..self }
    }

    /// The clients that have to run.
    pub(crate) fn clients(&self) -> impl Iterator<Item = &str> {
        [self.client.as_str()].into_iter().chain(self.divisor)
    }

    /// Looks the figure up in the measurements of its section.
    pub(crate) fn check(&self, all: &[Rounds]) -> Check {
        let measured = find(all, self.part, self.load).and_then(|rounds| match self.divisor {
            Some(divisor) => rounds.ratio(&self.client, divisor, self.metric),
            None => rounds.metric(&self.client, self.metric),
        });
        let comparison = format!("{}, {} in flight", self.part.name(), self.load.in_flight);
        let clients = Vec::from_iter(self.clients()).join(" ÷ ");
        Check::new(format!("{comparison}: {} of {clients}", self.metric.heading), self.limit, measured)
    }
}

/// The worst median that passes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Limit {
    AtLeast(f64),
    AtMost(f64),
}

impl Limit {
    fn third_below(measured: f64) -> Self {
        AtLeast(measured * 2.0 / 3.0)
    }

    fn third_above(measured: f64) -> Self {
        AtMost(measured * 4.0 / 3.0)
    }

    pub(crate) fn allows(self, value: f64) -> bool {
        match self {
            AtLeast(limit) => value >= limit,
            AtMost(limit) => value <= limit,
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            AtLeast(limit) => write!(f, "at least {}", report::number(limit)),
            AtMost(limit) => write!(f, "at most {}", report::number(limit)),
        }
    }
}

/// A threshold with the figure of this run.
pub(crate) struct Check {
    figure: String,
    limit: Limit,
    measured: Option<Quartiles>,
    /// Whether `--parts` or `--clients` excludes the threshold, so that no figure is expected.
    pub(crate) is_left_out: bool,
}

impl Check {
    pub(crate) const fn new(figure: String, limit: Limit, measured: Option<Quartiles>) -> Self {
        Self { figure, limit, measured, is_left_out: false }
    }

    /// The figure, its limit, its value and the verdict.
    pub(crate) fn cells(&self) -> Vec<String> {
        let measured = report::shown(self.measured);
        vec![self.figure.clone(), self.limit.to_string(), measured, self.verdict().to_string()]
    }

    /// The reason why this check fails the run, if it does.
    pub(crate) fn failure(&self) -> Option<String> {
        let found = match self.verdict() {
            Verdict::Met | Verdict::LeftOut => return None,
            Verdict::Missed => format!("is {}", report::shown(self.measured)),
            Verdict::NotMeasured => "could not be measured".to_owned(),
        };
        Some(format!("{} must be {}, but {found}", self.figure, self.limit))
    }

    fn verdict(&self) -> Verdict {
        match self.measured {
            // A division by zero would meet any minimum.
            Some(measured) if !measured.median.is_finite() => Verdict::NotMeasured,
            Some(measured) if self.limit.allows(measured.median) => Verdict::Met,
            Some(_) => Verdict::Missed,
            None if self.is_left_out => Verdict::LeftOut,
            // A client has failed or could not be built, or a tool is missing.
            None => Verdict::NotMeasured,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Met,
    Missed,
    NotMeasured,
    LeftOut,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Met => "met",
            Self::Missed => "**missed**",
            Self::NotMeasured => "**not measured**",
            Self::LeftOut => "left out by the options",
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;
    use crate::{foreign::Foreign, plan};

    #[test]
    fn a_threshold_fails_unless_its_median_is_within_the_limit() {
        for (limit, rounds, verdict) in [
            (Limit::third_below(12.0), &[8.0][..], Verdict::Met),
            (Limit::third_below(12.0), &[7.9], Verdict::Missed),
            (Limit::third_above(3.0), &[4.0], Verdict::Met),
            (Limit::third_above(3.0), &[4.1], Verdict::Missed),
            (AtMost(4.0), &[3.0, 3.0, 90.0], Verdict::Met),
            (AtMost(4.0), &[0.0, 5.0, 5.0], Verdict::Missed),
            (AtMost(4.0), &[], Verdict::NotMeasured),
            (AtLeast(4.0), &[f64::INFINITY], Verdict::NotMeasured),
        ] {
            let check = Check::new(String::new(), limit, Quartiles::of(rounds.iter().copied()));
            assert_eq!(check.verdict(), verdict, "{limit}: {rounds:?}");
            assert_eq!(check.failure().is_none(), verdict == Verdict::Met, "{limit}: {rounds:?}");
        }
    }

    #[test]
    fn a_quick_run_has_the_clients_of_every_threshold() {
        for &section in Section::value_variants() {
            let thresholds = of(section);
            let mut comparisons = plan::of(section, &Foreign::with_unbuilt_java());
            retain_needed(&thresholds, &mut comparisons);
            // System calls are planned only on a machine with perf or strace.
            for threshold in thresholds.iter().filter(|threshold| threshold.part != Part::SystemCalls) {
                let own = comparisons
                    .iter()
                    .find(|it| it.part == threshold.part && it.load == threshold.load)
                    .unwrap();
                for name in threshold.clients() {
                    assert!(own.clients.iter().any(|client| client.name == name), "{own}: {name}");
                }
            }
        }
    }
}
