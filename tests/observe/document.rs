//! The tables of metrics and labels in docs/observability.md.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use crate::recorder::{Metric, Recorder};

/// The cells of the rows of the table that follows `heading`.
fn table(heading: &str) -> Vec<Vec<String>> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/observability.md");
    let document = fs::read_to_string(path).expect(path);
    let (_, section) = document.split_once(heading).expect(heading);
    let rows =
        section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    let cells = |row: &str| row.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect();
    rows.skip(2).map(cells).collect()
}

/// The texts in backquotes.
fn quoted(cell: &str) -> BTreeSet<String> {
    cell.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Checks that the metrics of `recorder` whose names begin with `prefix` are those of the table after
/// `heading`, and that the table of labels has all their values.
pub(crate) fn assert_documented(recorder: &Recorder, heading: &str, prefix: &str) {
    let rows = table(heading).into_iter().map(|row| Metric {
        name: row[0].trim_matches('`').to_owned(),
        kind: row[1].clone(),
        unit: row[2].clone(),
        labels: quoted(&row[3]),
    });
    assert_eq!(recorder.metrics(prefix), rows.collect(), "recorded and documented");
    let documented: BTreeMap<_, _> =
        table("\n## Labels").into_iter().map(|row| (row[0].clone(), row[1].clone())).collect();
    for (label, values) in recorder.labels(prefix) {
        let documented = &documented[&format!("`{label}`")];
        // Some are described in words.
        let quoted = quoted(documented);
        let missing: Vec<_> = values.difference(&quoted).collect();
        assert!(missing.is_empty() || quoted.is_empty(), "{label}: {missing:?}");
    }
}

#[test]
fn alerts_use_documented_metrics_and_are_in_the_runbook() {
    let alerts = include_str!("../../docs/alerts.yml");
    let documented = include_str!("../../docs/observability.md").replace('.', "_");
    for word in alerts.split(|it: char| !it.is_alphanumeric() && it != '_') {
        if word.starts_with("rocketmq_") || word.starts_with("messaging_") {
            let name = word.trim_end_matches("_count").trim_end_matches("_bucket");
            assert!(documented.contains(&format!("`{name}`")), "{word}");
        } else if let Some(alert) = word.strip_prefix("RocketMQ") {
            assert!(include_str!("../../docs/runbook.md").contains(&format!("`{alert}`")), "{word}");
        }
    }
}
