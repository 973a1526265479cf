//! The measurements of the grid as tables, and their thresholds.

use std::collections::BTreeMap;

use super::{
    QUEUES, Selection,
    row::{Kind, Row},
    servers::{Shape, Topic},
    variant::Variant,
    wide::WideFigures,
};
use crate::{
    Measurement,
    metric::{CPU, JIT, Metric, RATE},
    quartiles::Quartiles,
    report,
    thresholds::{
        self, Check,
        Limit::{self, AtLeast, AtMost},
    },
};

#[derive(Default)]
pub(super) struct Figures {
    /// The rounds of each cell with stored messages.
    pub(super) rates: BTreeMap<(Row, Topic), Vec<Measurement>>,
    /// By the number of queues.
    pub(super) steady: BTreeMap<(Row, u32), Steady>,
    /// Each round has our result, followed by Java's.
    pub(super) variants: BTreeMap<Variant, Vec<[Measurement; 2]>>,
    /// Each round has the result of our ordered `run_batches`, followed by that of our ordered `run`.
    pub(super) batches_and_singles: Vec<[Measurement; 2]>,
    pub(super) wide: WideFigures,
}

pub(super) struct Steady {
    pub(super) measured: Measurement,
    pub(super) requests: u64,
    /// The mean seconds until the broker's offset passes a message.
    pub(super) trail: f64,
}

/// One figure of all rows.
pub(super) struct Table {
    pub(super) title: &'static str,
    pub(super) columns: Vec<Topic>,
    pub(super) rows: Vec<TableRow>,
    pub(super) better: Better,
    /// Whether our rows have figures that are not divided by Java's.
    pub(super) is_absolute: bool,
}

/// The direction in which a figure improves.
#[derive(Clone, Copy)]
pub(super) enum Better {
    Higher,
    Lower,
}

pub(super) struct TableRow {
    pub(super) row: Row,
    threshold: Option<Limit>,
    /// Java's rows have its own figures, and ours those that are judged.
    pub(super) cells: Vec<Cell>,
}

pub(super) struct Cell {
    pub(super) value: Option<Quartiles>,
    threshold: Option<Limit>,
}

impl Figures {
    pub(super) fn tables(&self) -> [Table; 5] {
        let steady = || QUEUES.into_iter().map(|queues| Topic::new(Shape::Steady, queues));
        let of_steady = |of: fn(&Steady) -> Option<f64>| {
            move |row, topic: Topic| Vec::from_iter(self.steady.get(&(row, topic.queues)).and_then(of))
        };
        let unless_pop = |limit| move |row: Row| (row.kind != Kind::Pop).then_some(limit);
        let rate = Table::new("Messages a second ÷ Java", Topic::with_rates(), Better::Higher).with_rows(
            beside_java(|row, topic| self.rounds(row, topic, RATE)),
            |row| {
                // Ordered POP cannot fetch while its handlers run, or the broker processes its acks.
                Some(if row.kind == Kind::Pop && row.is_ordered { AtLeast(0.65) } else { RATE_LIMIT })
            },
        );
        let delay = Table::new("p90 ms to the handler ÷ Java", steady(), Better::Lower)
            .with_rows(beside_java(of_steady(|it| Some(it.measured.p90_ns? as f64 / 1e6))), |row| {
                Some(AtMost(if row.kind == Kind::Pop { 2.5 } else { 1.5 }))
            });
        let cpu = Table::new("CPU us per message ÷ Java", Topic::with_rates().chain(steady()), Better::Lower)
            .with_rows(beside_java(|row, topic| self.rounds(row, topic, CPU)), unless_pop(CPU_LIMIT));
        let requests = Table::new("Requests per message ÷ Java", steady(), Better::Lower).with_rows(
            beside_java(of_steady(|it| Some(it.requests as f64 / it.measured.requests as f64))),
            unless_pop(AtMost(1.5)),
        );
        let trail = Table::new("Seconds that the offset trails", steady(), Better::Lower)
            .with_rows(of_steady(|it| Some(it.trail)), |_| Some(AtMost(1.0)));
        [rate, delay, cpu, requests, Table { is_absolute: true, ..trail }]
    }

    fn rounds(&self, row: Row, topic: Topic, metric: Metric) -> Vec<f64> {
        if topic.shape == Shape::Steady {
            return Vec::from_iter(
                self.steady.get(&(row, topic.queues)).and_then(|it| (metric.of)(&it.measured)),
            );
        }
        self.rates.get(&(row, topic)).into_iter().flatten().filter_map(metric.of).collect()
    }

    /// The rate and the CPU time of a variant, divided by Java's.
    pub(super) fn variant_cells(&self, variant: Variant) -> [Cell; 2] {
        let rate_limit = if variant == Variant::Proxy { PROXY_RATE_LIMIT } else { RATE_LIMIT };
        [(RATE, rate_limit), (CPU, CPU_LIMIT)].map(|(metric, limit)| {
            let value = self.variants.get(&variant).and_then(|rounds| ratio(rounds, metric));
            Cell::new(value, variant.topic(), Some(limit))
        })
    }

    fn batches_to_singles(&self) -> Check {
        let figure = "Rate of ordered `run_batches` ÷ our ordered `run`, backlog 256".to_owned();
        Check::new(figure, AtLeast(0.9), ratio(&self.batches_and_singles, RATE))
    }

    pub(super) fn text(&self) -> String {
        let variants = Variant::ALL.into_iter().map(|variant| {
            let rounds = self.variants.get(&variant).into_iter().flatten();
            let of_java = Quartiles::of(rounds.filter_map(|[_, java]| (RATE.of)(java)));
            let [rate, cpu] = self.variant_cells(variant).map(|cell| cell.text());
            vec![variant.title().to_owned(), variant.topic().to_string(), report::shown(of_java), rate, cpu]
        });
        let headings = ["variant", "workload", "Java's messages a second", "rate ÷ Java", "CPU ÷ Java"]
            .map(str::to_owned);
        let (tables, variants) =
            (self.tables().map(|table| table.text()).concat(), report::table(&headings, variants));
        let compiler = self.compiler_text();
        let batches = thresholds::table(&[self.batches_to_singles()]);
        let wide = self.wide.text();
        let limits = format!(
            "The rate must be {RATE_LIMIT}, or {PROXY_RATE_LIMIT} behind the proxy. The CPU time must be {CPU_LIMIT}."
        );
        format!(
            "{INTRODUCTION}\n\n{tables}{wide}## Variants\n\n{limits}\n\n{variants}\n{batches}\n{compiler}\n{METHOD}"
        )
    }

    /// Shows how warm Java was in each cell with a rate.
    fn compiler_text(&self) -> String {
        let headings =
            [JIT.heading.to_owned()].into_iter().chain(Topic::with_rates().map(|it| it.to_string()));
        let rows = Row::all().filter(|row| row.kind == Kind::Java).map(|row| {
            let share = |topic| report::shown(Quartiles::of(self.rounds(row, topic, JIT)));
            [row.to_string()].into_iter().chain(Topic::with_rates().map(share)).collect()
        });
        format!("{COMPILER}\n\n{}", report::table(&Vec::from_iter(headings), rows))
    }

    pub(super) fn checks(&self, selection: &Selection) -> Vec<Check> {
        let mut checks = Vec::new();
        for Table { title, columns, rows, .. } in self.tables() {
            for TableRow { row, cells, .. } in rows {
                for (topic, cell) in columns.iter().zip(cells) {
                    let Some(mut check) = cell.check(format!("{title}: {row}, {topic}")) else { continue };
                    check.is_left_out = !selection.has_row(row) || !selection.has_column(*topic);
                    checks.push(check);
                }
            }
        }
        for variant in Variant::ALL {
            for (figure, cell) in ["Rate", "CPU"].into_iter().zip(self.variant_cells(variant)) {
                let name = format!("{figure} ÷ Java: {}", variant.title());
                let Some(mut check) = cell.check(name) else { continue };
                check.is_left_out = !selection.variants.contains(&variant);
                checks.push(check);
            }
        }
        let mut batches = self.batches_to_singles();
        batches.is_left_out = !selection.variants.contains(&Variant::OrderedBatches);
        checks.push(batches);
        checks
    }
}

impl Table {
    fn new(title: &'static str, columns: impl Iterator<Item = Topic>, better: Better) -> Self {
        Self { title, columns: columns.collect(), rows: Vec::new(), better, is_absolute: false }
    }

    fn with_rows(
        self,
        rounds: impl Fn(Row, Topic) -> Vec<f64>,
        threshold: impl Fn(Row) -> Option<Limit>,
    ) -> Self {
        let rows = Row::all().map(|row| {
            let threshold = if row.kind == Kind::Java { None } else { threshold(row) };
            let cells = self
                .columns
                .iter()
                .map(|topic| Cell::new(Quartiles::of(rounds(row, *topic)), *topic, threshold));
            TableRow { row, threshold, cells: cells.collect() }
        });
        Self { rows: rows.collect(), ..self }
    }

    /// The median of one of our cells, divided by Java's.
    pub(super) fn ratio(&self, row: Row, column: usize) -> Option<f64> {
        let median = |row| Some(self.rows.iter().find(|it| it.row == row)?.cells[column].value?.median);
        if self.is_absolute { Some(median(row)? / median(row.of_java())?) } else { median(row) }
    }

    fn text(&self) -> String {
        let headings = ["consumer", "must be"]
            .map(str::to_owned)
            .into_iter()
            .chain(self.columns.iter().map(Topic::to_string));
        let rows = self.rows.iter().map(|TableRow { row, threshold, cells }| {
            let threshold = threshold.map(|threshold| threshold.to_string()).unwrap_or_default();
            [row.to_string(), threshold].into_iter().chain(cells.iter().map(Cell::text)).collect()
        });
        format!("## {}\n\n{}\n", self.title, report::table(&Vec::from_iter(headings), rows))
    }
}

impl Cell {
    /// A backlog in many queues gets no verdict: Java's rate there moves by a factor of two between runs.
    fn new(value: Option<Quartiles>, topic: Topic, threshold: Option<Limit>) -> Self {
        let is_wide_backlog = topic.shape == Shape::Backlog && topic.is_read_whole();
        Self { value, threshold: threshold.filter(|_| !is_wide_backlog) }
    }

    pub(super) fn misses_threshold(&self) -> bool {
        matches!((self.threshold, self.value), (Some(threshold), Some(value)) if !threshold.allows(value.median))
    }

    fn check(&self, name: String) -> Option<Check> {
        Some(Check::new(name, self.threshold?, self.value))
    }

    fn text(&self) -> String {
        let shown = report::shown(self.value);
        if self.misses_threshold() { format!("**{shown}**") } else { shown }
    }
}

/// Divides each round of our rows by that of Java's listener with the same order.
fn beside_java(rounds: impl Fn(Row, Topic) -> Vec<f64>) -> impl Fn(Row, Topic) -> Vec<f64> {
    move |row, topic| {
        let of_java = rounds(row.of_java(), topic);
        if row.kind == Kind::Java {
            return of_java;
        }
        rounds(row, topic).iter().zip(of_java).map(|(ours, java)| ours / java).collect()
    }
}

fn ratio(rounds: &[[Measurement; 2]], metric: Metric) -> Option<Quartiles> {
    Quartiles::of(
        rounds.iter().filter_map(|[first, second]| Some((metric.of)(first)? / (metric.of)(second)?)),
    )
}

const RATE_LIMIT: Limit = AtLeast(0.9);
/// Without its dedicated connections, our consumer has less than twice the rate of Java's.
const PROXY_RATE_LIMIT: Limit = AtLeast(4.0);
const CPU_LIMIT: Limit = AtMost(1.0);
const METHOD: &str = "[The method](../src/grid/method.md) describes each workload and variant.\n";
const INTRODUCTION: &str = "![All cells of the grid](grid.svg)

Each column names a workload and its number of queues. Java's rows show absolute figures, and ours show ratios to them. Bold figures miss their threshold.
A backlog in 64 or 256 queues has no threshold, because Java's rate there varies too much between runs.
Java's rows pull and send no acks, so they do less work than our POP rows. See [POP and pull](../../../docs/performance.md#pop-and-pull).";
const COMPILER: &str = "## Java's compiler

The JIT compiler's CPU time is not counted against Java. But the compiler shares the cores, so it lowers Java's rate where they are the limit: in a backlog of many queues.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_is_judged_beside_the_listener_of_its_order() {
        let (mut figures, topic) = (Figures::default(), Topic::new(Shape::Hot, 64));
        for row in Row::all() {
            let requests = if row.kind == Kind::Java && row.is_ordered { 100 } else { 70 };
            figures
                .rates
                .insert((row, topic), vec![Measurement { requests, wall_ns: 1, ..Measurement::default() }]);
        }
        let checks = figures.checks(&Selection::new(|_| true, |_| true));
        let failures = Vec::from_iter(checks.iter().filter_map(Check::failure));
        let missed = Vec::from_iter(failures.iter().filter(|it| it.ends_with("but is 0.70")));
        assert!(missed.len() == 2 && missed[0].contains("group, ordered, hot 64"), "{missed:?}");
        assert_eq!(figures.text().matches("**0.70**").count(), 2);
    }

    #[test]
    fn a_backlog_in_many_queues_has_no_verdict() {
        for (queues, text, fails) in [(4, "**0.60**", Some(true)), (64, "0.60", None), (256, "0.60", None)] {
            let cell = Cell::new(Quartiles::of([0.6]), Topic::new(Shape::Backlog, queues), Some(RATE_LIMIT));
            assert_eq!(cell.text(), text);
            assert_eq!(cell.check(String::new()).map(|check| check.failure().is_some()), fails, "{queues}");
        }
    }

    #[test]
    fn a_ratio_is_divided_by_java_once() {
        let mut figures = Figures::default();
        let ours = Row { kind: Kind::Group, is_ordered: true };
        for (row, requests, trail) in [(ours, 6, 0.5), (ours.of_java(), 2, 0.125)] {
            let measured = Measurement { requests: 1, ..Measurement::default() };
            figures.steady.insert((row, QUEUES[0]), Steady { measured, requests, trail });
        }
        let [.., requests, trail] = figures.tables();
        assert_eq!(requests.ratio(ours, 0), Some(3.0));
        assert_eq!(trail.ratio(ours, 0), Some(4.0));
        assert_eq!(trail.ratio(ours, 1), None);
    }
}
