//! The figures of groups, in Markdown, and their must.

use super::{BACKLOG_QUEUES, Figures, ORDERED_CONCURRENCY, Pairs, moves::Move};
use crate::{
    metric::{CPU, JIT, PEAK_MEMORY, RATE},
    musts::{Check, MEMBER_MEMORY},
    quartiles::Quartiles,
    report,
};

pub(super) fn text(figures: &Figures) -> String {
    let mut ordered = Vec::new();
    for (pairs, concurrency) in figures.ordered.iter().zip(ORDERED_CONCURRENCY) {
        ordered.push(row(format!("messages/s, up to {concurrency} handlers"), pairs, RATE.of));
    }
    let sections =
        [("Backlog", backlogs(figures)), ("Order by key", ordered), ("Moved queues", moves(figures))];
    let headings = ["figure", "`GroupConsumer`", "Java", "÷ Java"].map(str::to_owned);
    let tables = sections
        .map(|(title, rows)| format!("## {title}\n\n{}\n", report::table(&headings, rows.into_iter())));
    tables.concat() + include_str!("method.md")
}

pub(super) fn check_memory(figures: &Figures) -> Check {
    let [_, queues] = BACKLOG_QUEUES;
    let [_, rounds] = &figures.backlogs;
    let memory = Quartiles::of(rounds.iter().filter_map(|[ours, _]| (PEAK_MEMORY.of)(ours)));
    Check::new(format!("{queues} queues: peak memory MiB of a member"), MEMBER_MEMORY, memory)
}

fn backlogs(figures: &Figures) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (name, metric) in [("messages/s", RATE), ("CPU us/message", CPU), (JIT.heading, JIT)] {
        for (pairs, queues) in figures.backlogs.iter().zip(BACKLOG_QUEUES) {
            rows.push(row(format!("{name}, {queues} queues"), pairs, metric.of));
        }
    }
    let ([some, many], [_, at_many]) = (BACKLOG_QUEUES, &figures.backlogs);
    rows.extend([
        row(format!("CPU per message, {many} queues ÷ {some} queues"), &growth(figures), |growth| *growth),
        row(format!("peak memory MiB, up to {many} queues"), at_many, PEAK_MEMORY.of),
    ]);
    rows
}

/// The CPU time of each client with the most queues, divided by that with fewer.
fn growth(figures: &Figures) -> Pairs<Option<f64>> {
    let [at_some, at_many] = &figures.backlogs;
    let rounds = at_many.iter().zip(at_some);
    rounds
        .map(|(many, some)| [0, 1].map(|client| Some((CPU.of)(&many[client])? / (CPU.of)(&some[client])?)))
        .collect()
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
