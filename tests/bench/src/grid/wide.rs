//! A backlog in many queues at two distances, with the default buffer and with larger ones.

use std::{collections::BTreeMap, iter, time::Duration};

use super::{
    QUEUES,
    row::{Kind, MORE_BYTES, MORE_MESSAGES, PLAIN, Row},
    servers::{ROUND_TRIP, Shape, Topic},
};
use crate::{Measurement, metric::RATE, quartiles::Quartiles, report};

/// The name by which `--parts` chooses this comparison.
pub(super) const NAME: &str = "wide";
pub(super) const TOPIC: Topic = Topic::new(Shape::Backlog, QUEUES[2]);
pub(super) const ROUND_TRIPS: [Duration; 2] = [ROUND_TRIP, Duration::from_millis(50)];

/// An unordered consumer with its settings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Consumer {
    title: &'static str,
    pub(super) row: Row,
    pub(super) handler: &'static str,
}

impl Consumer {
    pub(super) const ALL: [Self; 5] = [
        JAVA,
        GROUP,
        Self::new("pull", Kind::Pull, PLAIN),
        Self::new("group, `max_buffered_bytes` 64 MiB", Kind::Group, MORE_BYTES),
        Self::new("group, also `max_buffered` 32,768", Kind::Group, MORE_MESSAGES),
    ];

    const fn new(title: &'static str, kind: Kind, handler: &'static str) -> Self {
        Self { title, row: Row { kind, is_ordered: false }, handler }
    }
}

/// The rounds of each consumer at each round trip.
#[derive(Default)]
pub(super) struct WideFigures(pub(super) BTreeMap<(Duration, Consumer), Vec<Measurement>>);

impl WideFigures {
    /// The section of the page. Empty if nothing was measured.
    pub(super) fn text(&self) -> String {
        let cells = ROUND_TRIPS.into_iter().flat_map(|time| iter::repeat(time).zip(Consumer::ALL));
        let rows = cells.filter(|cell| self.0.contains_key(cell)).map(|(round_trip, consumer)| {
            let rates =
                |consumer| self.0.get(&(round_trip, consumer)).into_iter().flatten().filter_map(RATE.of);
            let ratio = |to| Quartiles::of(rates(consumer).zip(rates(to)).map(|(rate, other)| rate / other));
            let figures = [
                report::shown(Quartiles::of(rates(consumer))),
                report::shown(ratio(JAVA)),
                report::range(ratio(JAVA)),
                report::shown(ratio(GROUP)),
            ];
            [format!("{} ms", round_trip.as_millis()), consumer.title.to_owned()]
                .into_iter()
                .chain(figures)
                .collect()
        });
        let headings = [
            "round trip",
            "consumer",
            "messages a second",
            "÷ Java",
            "÷ Java, range of the rounds",
            "÷ group",
        ]
        .map(str::to_owned);
        let table = report::table(&headings, rows);
        if table.is_empty() {
            table
        } else {
            format!("## A backlog in 256 queues, near and far\n\n{table}\n")
        }
    }
}

const JAVA: Consumer = Consumer::new("Java", Kind::Java, PLAIN);
const GROUP: Consumer = Consumer::new("group", Kind::Group, PLAIN);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_of_the_ratio_has_the_worst_and_the_best_round() {
        let mut figures = WideFigures::default();
        for (consumer, rounds) in [(JAVA, [100, 50, 80]), (GROUP, [90, 100, 120])] {
            let rounds =
                rounds.map(|requests| Measurement { requests, wall_ns: 1, ..Measurement::default() });
            figures.0.insert((ROUND_TRIP, consumer), rounds.into());
        }
        let text = figures.text();
        assert!(text.contains("| 1.50 [1.20, 1.75] | 0.90 to 2.00 |"), "{text}");
    }
}
