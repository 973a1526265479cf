//! The text of the page.

use super::{
    record::{LoadRecord, SenderRecord},
    targets,
};
use crate::{report, thresholds::Check};

pub(super) fn text(records: &[LoadRecord]) -> String {
    let is_drawn = records.iter().any(|record| record.load.is_drawn());
    report::sections([
        ("A burst on a full link", if is_drawn { PICTURE.to_owned() } else { String::new() }),
        ("Outcomes", report::noted(CELLS, outcomes(records))),
        ("During the fault", during_trouble(records)),
        ("Thresholds", verdicts(records.iter().flat_map(targets::of).collect())),
    ])
}

fn outcomes(records: &[LoadRecord]) -> String {
    let headings =
        ["scenario", "fault", "sends", "failed", "of ours, `NotSent`", "duplicates", "seconds to recover"];
    let rows = records.iter().map(|record| {
        vec![
            format!("`{}`", record.load.name),
            record.load.description.to_owned(),
            record.ours().sends.len().to_string(),
            cell(record, |sender| sender.failed().to_string()),
            record.ours().not_sent().to_string(),
            cell(record, |sender| sender.duplicates().to_string()),
            cell(record, |sender| match sender.recovery() {
                Some(time) => format!("{:.1}", time.as_secs_f64()),
                None => format!("not in {}", record.load.after_trouble.as_secs()),
            }),
        ]
    });
    report::table(&headings.map(str::to_owned), rows)
}

fn during_trouble(records: &[LoadRecord]) -> String {
    let headings = [
        "scenario",
        "seconds",
        "normal sends/s",
        "confirmed/s",
        "requests/message",
        "% slow",
        "% stored at the first broker",
    ];
    let rows = records.iter().map(|record| {
        let trouble = &record.ours().trouble;
        vec![
            format!("`{}`", record.load.name),
            format!("{:.1}", (trouble.end - trouble.start).as_secs_f64()),
            record.load.rate.to_string(),
            cell(record, |sender| format!("{:.1}", sender.goodput())),
            cell(record, |sender| format!("{:.2}", sender.requests_per_message())),
            cell(record, |sender| format!("{:.0}", 100.0 * sender.slow_share())),
            cell(record, |sender| format!("{:.0}", 100.0 * sender.first_brokers_share())),
        ]
    });
    report::table(&headings.map(str::to_owned), rows)
}

fn cell(record: &LoadRecord, figure: impl Fn(&SenderRecord) -> String) -> String {
    Vec::from_iter(record.senders.iter().map(figure)).join(" / ")
}

/// Counts the checks that are met, and lists the others.
fn verdicts(checks: Vec<Check>) -> String {
    let missed = Vec::from_iter(checks.iter().filter(|check| check.failure().is_some()).map(Check::cells));
    let count = format!("The run meets {} of {} thresholds.\n", checks.len() - missed.len(), checks.len());
    if missed.is_empty() {
        return count;
    }
    let headings = ["figure", "limit", "measured", "verdict"].map(str::to_owned);
    format!("{count}\n{}", report::table(&headings, missed.into_iter()))
}

const PICTURE: &str = "![Confirmed sends a second over time, in the scenario link](trouble.svg)\n";
const CELLS: &str = "A cell with three figures shows **ours / Java / Java with `sendLatencyFaultEnable`**. The [method](../src/trouble/method.md) defines each figure.";
