//! The report for a terminal.

use super::{
    analysis::{Analysis, LogSummary},
    explanation::{CodeExplanation, Explanation},
    warning::WarningGroup,
};
use crate::output::table::table;

pub(super) fn report(analysis: &Analysis) -> String {
    let groups: Vec<_> =
        analysis.largest_first().into_iter().take(MAX_GROUPS).map(Explanation::new).collect();
    let mut parts = Vec::from_iter(unreadable(&analysis.summary()).map(|warning| warning + "\n"));
    let warnings = analysis.summary().warnings;
    match groups.len() {
        0 if !parts.is_empty() || !warnings.is_empty() => {}
        0 => parts.push(format!("{NO_FAILURE}\n")),
        1 => {}
        _ => {
            parts.push(table(&["COUNT", "CAUSE", "BROKER", "STAGE", "FIRST", "LAST"], groups.iter().map(row)))
        }
    }
    parts.extend(groups.iter().map(details));
    if analysis.groups.len() > MAX_GROUPS {
        parts
            .push(format!("These are the {MAX_GROUPS} largest groups; --output json and --html have all.\n"));
    }
    parts.extend(warnings.iter().map(warning));
    parts.push(summary(&analysis.summary()) + "\n");
    parts.join("\n")
}

/// The warning that the report is incomplete, if it is.
pub(super) fn unreadable(summary: &LogSummary) -> Option<String> {
    let (lines, first) = (counted(summary.unreadable_lines, "line"), summary.first_unreadable.as_ref()?);
    Some(format!(
        "{lines} cannot be read, and may have failures that this report lacks. The first is {first}."
    ))
}

pub(super) fn code(code: &CodeExplanation) -> String {
    let texts = [(code.code_id, code.meaning), ("Program", code.in_the_program), ("On call", code.on_call)];
    let mut text: String = texts.into_iter().map(|(label, text)| paragraph(label, text)).collect();
    for cause in &code.causes {
        text += &paragraph("Cause", &format!("{}: {} {}", cause.id, cause.description, cause.remedy));
    }
    text
}

/// The cause, the broker and the stage.
pub(super) fn title(group: &Explanation<'_>) -> String {
    let broker = broker(group).map(|broker| format!(" at {broker}")).unwrap_or_default();
    let stage = group.stage.map(|stage| format!(" in {stage}")).unwrap_or_default();
    format!("{}{broker}{stage}", group.cause.id)
}

pub(super) fn summary(summary: &LogSummary) -> String {
    let LogSummary { failure_lines, warning_lines, other_lines, unreadable_lines, .. } = summary;
    let first = summary.first_unreadable.as_ref().map(|at| format!(" (first: {at})")).unwrap_or_default();
    format!(
        "{} in {}.\n{}: {failure_lines} with failures, {warning_lines} with other warnings of the client, \
         {other_lines} unrelated, {unreadable_lines} unreadable{first}.",
        counted(summary.failures, "failure"),
        counted(summary.groups as u64, "group"),
        counted(summary.lines, "line"),
    )
}

fn row(group: &Explanation<'_>) -> Vec<String> {
    let (count, broker) = (group.count.to_string(), broker(group));
    let cells = [
        Some(&*count),
        Some(group.cause.id),
        broker.as_deref(),
        group.stage,
        group.first.as_deref(),
        group.last.as_deref(),
    ];
    cells.map(|cell| cell.unwrap_or("-").to_owned()).into()
}

fn details(group: &Explanation<'_>) -> String {
    let Explanation { cause, count, in_request_lines, in_error_texts, .. } = group;
    let mut text = format!("{}: {}\n", title(group), counted(*count, "failure"));
    text += &paragraph(if *count == 1 { "What" } else { "Example" }, &group.example);
    text += &when(group.first.clone(), group.last.clone());
    if *in_request_lines > 0 && *in_error_texts > 0 {
        let both = format!("{in_request_lines} in lines of the client and {in_error_texts} in error texts");
        text += &paragraph("Count", &format!("{both}, taken to be the same failures."));
    }
    text += &labelled(if *count == 1 { "Time" } else { "Mean time" }, bars(&group.stages_ms));
    text += &paragraph("Outcome", &group.outcome);
    text += &paragraph("Cause", cause.description);
    if !cause.cannot_tell_apart.is_empty() {
        text +=
            &paragraph("", &format!("The log cannot tell apart: {}.", cause.cannot_tell_apart.join("; ")));
    }
    text += &paragraph("Evidence", &group.evidence.join(", "));
    text += &paragraph("Remedy", cause.remedy);
    text + &labelled("Next", group.next.clone())
}

fn warning(group: &WarningGroup) -> String {
    let mut text = format!("{}: {}\n", group.warning, counted(group.count, "warning"));
    text += &paragraph("Sample", &group.sample);
    text += &when(group.first.map(|time| format!("{time:.3}")), group.last.map(|time| format!("{time:.3}")));
    text + &paragraph("Next", group.next)
}

fn when(first: Option<String>, last: Option<String>) -> String {
    let period =
        first.zip(last).map(|(first, last)| if first == last { first } else { format!("{first} to {last}") });
    labelled("When", period)
}

/// A waterfall: each bar begins where the one above it ends.
fn bars(stages: &[(&str, u64)]) -> Vec<String> {
    let total = stages.iter().map(|(_, ms)| *ms as f64).sum::<f64>().max(1.0);
    let column = |ms: f64| (ms / total * BAR_COLUMNS as f64).round() as usize;
    let mut elapsed = 0.0;
    let bars = stages.iter().map(|(name, ms)| {
        let start = column(elapsed);
        elapsed += *ms as f64;
        let bar = "·".repeat(start) + &"█".repeat(column(elapsed) - start);
        format!("{name:16} {bar:·<BAR_COLUMNS$} {ms:>6} ms")
    });
    bars.collect()
}

fn broker(group: &Explanation<'_>) -> Option<String> {
    match (group.broker, group.peer) {
        (Some(broker), Some(peer)) => Some(format!("{broker} ({peer})")),
        (broker, peer) => broker.or(peer).map(str::to_owned),
    }
}

fn paragraph(label: &str, text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < TEXT_COLUMNS => {
                line.extend([" ", word])
            }
            _ => lines.push(word.to_owned()),
        }
    }
    labelled(label, lines)
}

fn labelled(label: &str, lines: impl IntoIterator<Item = String>) -> String {
    let line = |(index, line)| format!("  {:9}  {line}\n", if index == 0 { label } else { "" });
    lines.into_iter().enumerate().map(line).collect()
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// The number of groups that are explained.
pub(super) const MAX_GROUPS: usize = 20;
const BAR_COLUMNS: usize = 40;
/// With its label, a line fits a terminal of 100 columns.
const TEXT_COLUMNS: usize = 86;
const NO_FAILURE: &str = "\
No failure found. The log cannot tell apart: nothing failed; a request succeeded on another attempt
or connection; the program dropped its future; the target rocketmq::request is not logged at WARN.";
