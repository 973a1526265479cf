//! The pages of figures, in Markdown.

use std::{fs, process::Command, thread};

use crate::{
    codec::CodecOperation,
    comparison::{Part, Rounds},
    foreign::{JAVA_BATCHES, JAVA_POP},
    metric::{self, Metric},
    plan::{HANDSHAKES, OFFSET_CLIENTS, RAW_CONSUMER},
    quartiles::Quartiles,
    syscalls::SyscallCounter,
    targets::number,
};

/// The page of a section.
pub(crate) fn page(title: &str, targets: &str, tables: &str) -> String {
    format!("# Figures: {title}\n\n{HEAD}\n{}\n\n## Targets\n\n{targets}\n{tables}", machine())
}

pub(crate) fn transport(all: &[Rounds], operations: &[CodecOperation]) -> String {
    let times = [metric::RATE, metric::CPU, metric::P50, metric::P99];
    let ratios = [("raw", metric::RATE), ("raw", metric::CPU), ("raw-full", metric::CPU)];
    let sections = [
        ("How cost grows", part(all, Part::Transports, &PROCESS, &ratios)),
        ("At half of its own full rate", HALF_LOAD.to_owned() + &part(all, Part::HalfLoad, &times, &[])),
        ("Heap of pending requests", part(all, Part::Heap, &[metric::HEAP], &[])),
        ("Requests beside pending ones", part(all, Part::Pending, &times, &[])),
        ("Counts", part(all, Part::Counts, &[metric::WRITES, metric::ALLOCATIONS], &[])),
        ("Codec against code made by hand", codec(operations)),
    ];
    sections.map(|(heading, text)| format!("## {heading}\n\n{text}")).join("\n")
}

pub(crate) fn tls(all: &[Rounds]) -> String {
    let times = [metric::RATE, metric::CPU, metric::P50, metric::P99];
    let [_, connect] = HANDSHAKES;
    format!(
        "## Requests\n\n{}\n## Connections\n\n{}",
        part(all, Part::Tls, &times, &["ours", "raw", "published"].map(|client| (client, metric::CPU))),
        part(all, Part::Handshakes, &times, &[(connect, metric::P50)]),
    )
}

pub(crate) fn offsets(all: &[Rounds]) -> String {
    let times = [metric::DELAYS, metric::RATE, metric::CPU];
    let [_, requests] = OFFSET_CLIENTS;
    format!(
        "## Times\n\n{}\n## Allocations\n\n{}",
        part(all, Part::Offsets, &times, &[(requests, metric::CPU)]),
        part(all, Part::OffsetCounts, &[metric::ALLOCATIONS], &[]),
    )
}

pub(crate) fn producers(all: &[Rounds]) -> String {
    let ratios = [("producer", metric::CPU)];
    let calls = [metric::WRITES, metric::WRITES_AND_WAKES, metric::FUTEXES];
    format!(
        "## At Apache's broker\n\n{}\n## Automatic batches\n\n{}\n## Compression of JSON\n\n{}\n## Transactions\n\n{}\n\
         ## System calls\n\nOf whole processes, counted by {}.\n\n{}\n\
         ## At the embedded broker\n\n{}",
        part(all, Part::Producers, &PROCESS, &ratios),
        part(all, Part::Batches, &PROCESS, &[("java", metric::CPU), (JAVA_BATCHES, metric::CPU)]),
        part(all, Part::Compression, &PROCESS, &[("java", metric::CPU)]),
        part(all, Part::Transactions, &PROCESS, &[("java", metric::CPU)]),
        SyscallCounter::find().map_or("nothing that works here", SyscallCounter::program),
        part(all, Part::SystemCalls, &calls, &[]),
        part(all, Part::EmbeddedBroker, &PROCESS, &ratios),
    )
}

pub(crate) fn consumers(all: &[Rounds]) -> String {
    let process = [metric::RATE, metric::CPU, metric::START, metric::THREADS, metric::PEAK_MEMORY];
    let ratios = [
        ("java", metric::CPU),
        (JAVA_POP, metric::CPU),
        (RAW_CONSUMER, metric::CPU),
        ("java", metric::PEAK_MEMORY),
    ];
    format!(
        "## Stored messages\n\n{}\n## From send to receipt\n\n{}",
        part(all, Part::Consumers, &process, &ratios),
        part(all, Part::Receipts, &[metric::P50, metric::P99], &[]),
    )
}

pub(crate) fn codec(operations: &[CodecOperation]) -> String {
    let row = |operation: &CodecOperation| {
        let CodecOperation { name, codec, raw, ratio } = operation;
        [&[(*name).to_owned()][..], &[codec, raw, ratio].map(|times| shown(Some(*times)))].concat()
    };
    let headings = ["operation", "codec ns", "by hand ns", "ratio"].map(str::to_owned);
    table(&headings, operations.iter().map(row))
}

fn part(all: &[Rounds], part: Part, metrics: &[Metric], ratios: &[(&str, Metric)]) -> String {
    let mut rounds = Vec::from_iter(all.iter().filter(|rounds| rounds.part == part));
    rounds.sort_by_key(|rounds| rounds.load);
    clients(rounds, metrics, ratios)
}

/// A table with one row for each client under each load. A ratio is that of the client's metric to another client's.
pub(crate) fn clients<'a>(
    all: impl IntoIterator<Item = &'a Rounds>,
    metrics: &[Metric],
    ratios: &[(&str, Metric)],
) -> String {
    let ratio_headings = ratios.iter().map(|(to, metric)| format!("{} ÷ {to}", metric.heading));
    let headings = ["load", "client"].into_iter().chain(metrics.iter().map(|metric| metric.heading));
    let headings = headings.map(str::to_owned).chain(ratio_headings).collect::<Vec<_>>();
    let row = |rounds: &Rounds, client: &str| {
        let metrics = metrics.iter().map(|metric| rounds.metric(client, *metric));
        let values = metrics.chain(ratios.iter().map(|(to, metric)| rounds.ratio(client, to, *metric)));
        [rounds.load.to_string(), client.to_owned()].into_iter().chain(values.map(shown)).collect()
    };
    let rows =
        all.into_iter().flat_map(|rounds| rounds.clients.iter().map(move |client| row(rounds, client)));
    table(&headings, rows)
}

pub(crate) fn table(headings: &[String], rows: impl Iterator<Item = Vec<String>>) -> String {
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let rows = rows.map(|row| line(&row)).collect::<String>();
    format!("{}|{}\n{rows}", line(headings), "---|".repeat(headings.len()))
}

/// The median and the quartiles. Empty if it was not measured.
pub(crate) fn shown(value: Option<Quartiles>) -> String {
    value.map_or_else(String::new, |Quartiles { lower, median, upper, .. }| {
        format!("{} [{}, {}]", number(median), number(lower), number(upper))
    })
}

pub(crate) fn machine() -> String {
    let cores = thread::available_parallelism().map_or(0, usize::from);
    let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpus.lines().find(|line| line.starts_with("model name"));
    let (_, model) = model.and_then(|line| line.split_once(": ")).unwrap_or_default();
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let rustc =
        Command::new("rustc").arg("--version").output().map(|output| output.stdout).unwrap_or_default();
    let rustc = String::from_utf8_lossy(&rustc);
    format!("Machine: {cores} cores ({model}), Linux {}, {}.", kernel.trim(), rustc.trim())
}

/// The metrics of a whole process.
const PROCESS: [Metric; 7] = [
    metric::RATE,
    metric::CPU,
    metric::P50,
    metric::P99,
    metric::START,
    metric::THREADS,
    metric::PEAK_MEMORY,
];
const HEAD: &str = "Written by `tests/bench`; what is measured and how is in [performance.md](../performance.md).

Medians of alternating rounds, quartiles in brackets. Ratios are taken within each round. A target is judged by the median
as it is shown.
";
const HALF_LOAD: &str =
    "Times are taken from when a request was due; the pacing itself adds up to 0.2 ms to each.\n\n";
