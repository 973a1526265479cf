//! The cells that `--parts` and `--clients` choose. A part is a column, a variant or [`wide`], and a client
//! is a row.

use super::{
    QUEUES,
    row::{Kind, Row},
    servers::{Shape, Topic},
    variant::Variant,
    wide,
};

pub(crate) struct Selection {
    /// Our rows, without Java's.
    rows: Vec<Row>,
    columns: Vec<Topic>,
    pub(super) variants: Vec<Variant>,
    pub(super) has_wide: bool,
}

impl Selection {
    pub(crate) fn new(has_part: impl Fn(&str) -> bool, has_client: impl Fn(&str) -> bool) -> Self {
        let mut rows = Vec::from_iter(Row::all().filter(|row| row.kind != Kind::Java));
        rows.retain(|row| has_client(&row_name(*row)));
        let steady = QUEUES.map(|queues| Topic::new(Shape::Steady, queues));
        let mut columns = Vec::from_iter(Topic::with_rates().chain(steady));
        columns.retain(|topic| !rows.is_empty() && has_part(&column_name(*topic)));
        let mut variants = Vec::from(Variant::ALL);
        variants.retain(|variant| rows.contains(&variant.row()) && has_part(&variant_name(*variant)));
        let is_wide = |row: &Row| has_part(wide::NAME) && wide::Consumer::ALL.iter().any(|it| it.row == *row);
        if columns.is_empty() {
            rows.retain(|row| is_wide(row) || variants.iter().any(|variant| variant.row() == *row));
        }
        Self { has_wide: rows.iter().any(is_wide), rows, columns, variants }
    }

    /// The names of the parts and clients that have a chosen cell.
    pub(crate) fn names(&self) -> impl Iterator<Item = String> {
        let rows = self.rows.iter().copied().map(row_name);
        let columns = self.columns.iter().copied().map(column_name);
        let wide = self.has_wide.then(|| wide::NAME.to_owned());
        rows.chain(columns).chain(wide).chain(self.variants.iter().copied().map(variant_name))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Java's listener runs if one of our rows is compared with it.
    pub(super) fn has_row(&self, row: Row) -> bool {
        self.rows.iter().any(|ours| row == *ours || row == ours.of_java())
    }

    pub(super) fn has_column(&self, topic: Topic) -> bool {
        self.columns.contains(&topic)
    }

    /// Whether the run needs the stored messages of `topic`.
    pub(super) fn reads(&self, topic: Topic) -> bool {
        let has_variant = self.variants.iter().any(|variant| variant.topic().name() == topic.name());
        topic == Topic::WARM_UP
            || self.has_column(topic)
            || has_variant
            || (self.has_wide && topic == wide::TOPIC)
    }
}

fn row_name(row: Row) -> String {
    row.to_string().replace(", ", "-").to_lowercase()
}

fn column_name(topic: Topic) -> String {
    topic.to_string().replace(' ', "")
}

fn variant_name(variant: Variant) -> String {
    format!("{variant:?}").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{grid::figures::Figures, thresholds::Check};

    #[test]
    fn a_variant_needs_its_row_and_topic_and_javas_listener() {
        for (part, rows, topics) in [
            ("orderedbatches", ["Java, ordered", "group, ordered"], ["backlog 64", "backlog 256"]),
            ("slowbroker", ["Java", "group"], ["backlog 4", "backlog 64"]),
        ] {
            let selection = Selection::new(|name| name == part, |_| true);
            let running = Row::all().filter(|row| selection.has_row(*row));
            let stored = Topic::with_rates().filter(|topic| selection.reads(*topic));
            assert_eq!(Vec::from_iter(running.map(|row| row.to_string())), rows);
            assert_eq!(Vec::from_iter(stored.map(|topic| topic.to_string())), topics);
        }
    }

    #[test]
    fn only_chosen_cells_fail_without_a_figure() {
        for (part, client, failures) in [
            ("backlog4", "pull-ordered", 2),
            ("hot4", "pop", 1),
            ("steady64", "group", 4),
            ("orderedbatches", "group-ordered", 1),
            ("orderedbatches", "group", 0),
        ] {
            let selection = Selection::new(|name| name == part, |name| name == client);
            let checks = Figures::default().checks(&selection);
            assert_eq!(checks.iter().filter_map(Check::failure).count(), failures, "{part} of {client}");
            assert_eq!(selection.is_empty(), failures == 0);
        }
    }
}
