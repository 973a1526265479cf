//! The figures of groups, in Markdown.

use super::{BACKLOG_QUEUES, Figures, ORDERED_CONCURRENCY, moves::Move};
use crate::{
    Measurement,
    metric::{CPU, PEAK_MEMORY, RATE},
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
    format!("{HEAD}\n{}\n\n{}{}", report::machine(), tables.concat(), include_str!("method.md"))
}

fn backlogs(figures: &Figures) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (name, metric) in [("messages/s", RATE), ("CPU us/message", CPU)] {
        for (pairs, queues) in figures.backlogs.iter().zip(BACKLOG_QUEUES) {
            rows.push(row(format!("{name}, {queues} queues"), pairs, metric.of));
        }
    }
    let ([few, some, many], [at_few, at_some, at_many]) = (BACKLOG_QUEUES, &figures.backlogs);
    let both = Vec::from_iter(
        at_many.iter().zip(at_some).map(|(many, some)| [0, 1].map(|client| [&many[client], &some[client]])),
    );
    let growth = |[many, some]: &[&Measurement; 2]| Some((CPU.of)(many)? / (CPU.of)(some)?);
    rows.extend([
        row(format!("CPU per message, {many} queues ÷ {some} queues"), &both, growth),
        row(format!("peak memory MiB, {few} queues"), at_few, PEAK_MEMORY.of),
        row(format!("peak memory MiB, up to {many} queues"), at_many, PEAK_MEMORY.of),
    ]);
    rows
}

fn moves(figures: &Figures) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for (place, change) in ["joins", "leaves"].into_iter().enumerate() {
        let pause = |moves: &[Move; 2]| Some(moves[place].pause.as_secs_f64() * 1e3);
        rows.push(row(format!("pause ms, a member {change}"), &figures.moves, pause));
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
    let ratio = Quartiles::of(pairs.iter().filter_map(|[ours, java]| Some(of(ours)? / of(java)?)));
    [name].into_iter().chain([client(0), client(1), ratio].map(report::shown)).collect()
}

const HEAD: &str = "# Figures: Groups

Written by `tests/bench/run groups`. Medians of alternating rounds, quartiles in brackets. Ratios are taken within each round.
";
