//! The figures of groups, in Markdown, and their threshold.

use super::{BACKLOG_QUEUES, Figures, ORDERED_CONCURRENCY, moves::Move};
use crate::{
    metric::{CPU, JIT, PEAK_MEMORY, RATE},
    quartiles::Quartiles,
    report,
    thresholds::{Check, MEMBER_MEMORY},
};

pub(super) fn text(figures: &Figures) -> String {
    let mut ordered = Vec::new();
    for (pairs, concurrency) in figures.ordered.iter().zip(ORDERED_CONCURRENCY) {
        ordered.push(row(format!("messages/s, up to {concurrency} handlers"), pairs, RATE.of));
    }
    let sections =
        [("Backlog", backlog(figures)), ("Order by key", ordered), ("Moved queues", moves(figures))];
    let headings = ["figure", "`GroupConsumer`", "Java", "÷ Java"].map(str::to_owned);
    let tables = sections
        .map(|(title, rows)| format!("## {title}\n\n{}\n", report::table(&headings, rows.into_iter())));
    tables.concat() + "[The method](../src/groups/method.md) describes each measurement.\n"
}

pub(super) fn check_memory(figures: &Figures) -> Check {
    let memory = Quartiles::of(figures.backlog.iter().filter_map(|[ours, _]| (PEAK_MEMORY.of)(ours)));
    Check::new(format!("{BACKLOG_QUEUES} queues: peak memory MiB of a member"), MEMBER_MEMORY, memory)
}

fn backlog(figures: &Figures) -> Vec<Vec<String>> {
    let metrics = [
        ("messages/s", RATE),
        ("CPU us/message", CPU),
        (JIT.heading, JIT),
        (PEAK_MEMORY.heading, PEAK_MEMORY),
    ];
    metrics
        .map(|(name, metric)| row(format!("{name}, {BACKLOG_QUEUES} queues"), &figures.backlog, metric.of))
        .into()
}

/// The milliseconds of one of [`CHANGES`].
fn pause(place: usize) -> impl Fn(&[Move; 2]) -> Option<f64> {
    move |moves| Some(moves[place].pause.as_secs_f64() * 1e3)
}

fn moves(figures: &Figures) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (place, change) in CHANGES.into_iter().enumerate() {
        rows.push(row(format!("pause ms, a member {change}"), &figures.moves, pause(place)));
    }
    let duplicates = |client: usize| {
        figures
            .moves
            .iter()
            .flat_map(|pair| pair[client])
            .map(|moved| moved.duplicates)
            .sum::<u32>()
            .to_string()
    };
    rows.push(vec!["duplicates in all rounds".to_owned(), duplicates(0), duplicates(1), String::new()]);
    rows
}

fn row<T>(name: String, pairs: &[[T; 2]], of: impl Fn(&T) -> Option<f64>) -> Vec<String> {
    let client = |place: usize| Quartiles::of(pairs.iter().filter_map(|pair| of(&pair[place])));
    [name].into_iter().chain([client(0), client(1), ratio(pairs, &of)].map(report::shown)).collect()
}

fn ratio<T>(pairs: &[[T; 2]], of: impl Fn(&T) -> Option<f64>) -> Option<Quartiles> {
    Quartiles::of(pairs.iter().filter_map(|[ours, java]| Some(of(ours)? / of(java)?)))
}

const CHANGES: [&str; 2] = ["joins", "leaves"];
