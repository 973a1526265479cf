//! The cells that are behind Java. Each has its own limit, so that it fails a run only if it gets worse.

use self::Figure::{Cpu, Rate};
use super::servers::Topic;
use crate::thresholds::Limit::{self, AtLeast, AtMost};

/// The figure, the row or variant, the load, and a measured ratio, from which the limit is derived.
///
/// "Where Java is faster" in docs/performance.md lists the same cells.
const BEHIND_JAVA: &[(Figure, &str, &str, f64)] = &[
    (Rate, "pull", "backlog 256", 0.84),
    (Rate, "POP", "backlog 64", 0.75),
    (Rate, "POP", "backlog 256", 0.54),
    (Rate, "group, ordered", "backlog 256", 0.86),
    (Rate, "pull, ordered", "backlog 64", 0.88),
    (Rate, "pull, ordered", "backlog 256", 0.70),
    // Two round trips for Java's one give half of its rate. A higher figure means that Java was disturbed.
    (Rate, "POP, ordered", "hot 4", 0.50),
    (Rate, "POP, ordered", "hot 64", 0.50),
    (Rate, "POP, ordered", "hot 256", 0.50),
    (Rate, "POP, ordered", "backlog 4", 0.50),
    (Rate, "POP, ordered", "backlog 64", 0.40),
    (Rate, "POP, ordered", "backlog 256", 0.39),
    (Rate, "`run_batches`, ordered", "backlog 256", 0.81),
    (Rate, "ordered batches, 20 ms", "backlog 256", 0.57),
    (Cpu, "group, ordered", "backlog 256", 1.03),
    (Cpu, "pull, ordered", "backlog 256", 1.15),
    (Cpu, "`run_batches`, ordered", "backlog 256", 1.32),
    (Cpu, "ordered batches, 20 ms", "backlog 256", 2.33),
];

/// The margin for a rate that the round trip limits. Undisturbed runs were at most 8 % apart.
const NARROW_MARGIN: f64 = 0.1;
/// The margin for a figure that depends on the shared cores. A wide backlog has only two rounds, which were
/// up to a quarter from their median, and the figure in the table is as uncertain as that of a new run.
const WIDE_MARGIN: f64 = 1.0 / 3.0;

/// A ratio to Java for which a cell can have its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Figure {
    Rate,
    Cpu,
}

impl Figure {
    pub(super) const fn general_limit(self) -> Limit {
        match self {
            Rate => AtLeast(0.9),
            Cpu => AtMost(1.0),
        }
    }

    /// `None` if the general limit applies to the cell.
    pub(super) fn own_limit(self, row: &str, topic: Topic) -> Option<Limit> {
        let load = topic.to_string();
        let (.., measured) = BEHIND_JAVA.iter().find(|it| (it.0, it.1, it.2) == (self, row, &load))?;
        Some(self.with_margin(*measured, topic))
    }

    fn with_margin(self, measured: f64, topic: Topic) -> Limit {
        match self {
            Rate if topic.is_read_whole() => AtLeast(measured * (1.0 - WIDE_MARGIN)),
            Rate => AtLeast(measured * (1.0 - NARROW_MARGIN)),
            Cpu => AtMost(measured * (1.0 + WIDE_MARGIN)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs};

    use super::*;
    use crate::{
        foreign,
        grid::{figures::Figures, servers::Shape},
    };

    #[test]
    fn a_limit_is_worse_than_its_figure_by_the_margin_of_its_load() {
        for (figure, shape, measured, limit) in [
            (Rate, Shape::Hot, 0.6, "at least 0.54"),
            (Rate, Shape::Backlog, 0.6, "at least 0.40"),
            (Cpu, Shape::Backlog, 1.5, "at most 2.00"),
        ] {
            assert_eq!(figure.with_margin(measured, Topic::new(shape, 256)).to_string(), limit);
        }
    }

    #[test]
    fn each_entry_gives_one_cell_its_limit() {
        assert_eq!(Figures::default().text().matches("(must be ").count(), BEHIND_JAVA.len());
    }

    #[test]
    fn the_manual_lists_the_same_cells() {
        let page = fs::read_to_string(foreign::root().join("docs/performance.md")).unwrap();
        let section = page.split("\n## ").find(|it| it.starts_with("Where Java is faster")).unwrap();
        let mut listed = BTreeSet::new();
        for line in section.lines().filter(|line| line.starts_with('|')).skip(2) {
            let ["", figure, row, loads, ""] = Vec::from_iter(line.split('|').map(str::trim))[..] else {
                panic!("not three columns: {line}")
            };
            listed.extend(loads.split(", ").map(|load| (figure, row, load)));
        }
        let limited = BEHIND_JAVA.iter().map(|&(figure, row, load, _)| match figure {
            Rate => ("rate", row, load),
            Cpu => ("CPU time", row, load),
        });
        let limited = BTreeSet::from_iter(limited);
        let unmatched = Vec::from_iter(listed.symmetric_difference(&limited));
        assert!(unmatched.is_empty(), "only in the manual, or only in the code: {unmatched:?}");
    }
}
