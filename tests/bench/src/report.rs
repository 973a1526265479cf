//! The pages of figures, in Markdown.

use std::{fs, process::Command, thread};

use crate::{
    Load,
    codec::CodecOperation,
    comparison::{Part, Rounds, with_pending},
    foreign::{self, JAVA_BATCHES, JAVA_POP},
    loads::MOST,
    metric::{self, Metric},
    plan::{HANDSHAKES, OURS, RAW_CONSUMER},
    quartiles::Quartiles,
    suite::Section,
    syscalls::SyscallCounter,
};

/// The page of a section.
pub(crate) fn page(section: Section, stamp: &str, tables: &str, failures: &[String]) -> String {
    let title = match section {
        Section::Tls => "TLS".to_owned(),
        Section::Pinned => "A core each".to_owned(),
        Section::Network => "Across a network".to_owned(),
        Section::Grid => "Consumer workloads".to_owned(),
        Section::Idle => "An idle member".to_owned(),
        Section::Trouble => "Failures and overload".to_owned(),
        section => format!("{section:?}"),
    };
    let jit = match section {
        Section::Transport | Section::Tls => "",
        Section::Groups
        | Section::Producers
        | Section::Consumers
        | Section::Pinned
        | Section::Network
        | Section::Grid => "Apache's broker ran with all tiers of the JIT compiler, after a warm-up.\n",
        Section::Idle | Section::Trouble | Section::Tools => {
            "Apache's broker ran with only the first tier of the JIT compiler.\n"
        }
    };
    let rounds = if section == Section::Trouble { "Each scenario runs once." } else { MEDIANS };
    let mut page = format!("# Figures: {title}\n\n{HEAD}\n{rounds}\n\n{stamp}\n{jit}\n{tables}");
    if !failures.is_empty() {
        page += &format!("\n## Failed runs\n\nThe figures leave them out.\n\n- {}\n", failures.join("\n- "));
    }
    page
}

pub(crate) fn transport(all: &[Rounds], operations: &[CodecOperation]) -> String {
    let process = [&TIMES[..], &[metric::PEAK_MEMORY]].concat();
    let ratios = [("raw", metric::RATE), ("raw", metric::CPU), ("raw-full", metric::CPU)];
    let headlines = ["raw", "raw-full", "published"].map(|to| (Part::Transports, OURS, to, metric::RATE));
    sections([
        ("Summary", summary(all.iter().filter(|rounds| rounds.load == MOST), &headlines)),
        ("How cost grows", part(all, Part::Transports, &process, &ratios)),
        ("At half of the full rate", noted(HALF_LOAD, part(all, Part::HalfLoad, &TIMES, &[]))),
        ("Heap of pending requests", part(all, Part::Heap, &[metric::HEAP], &[])),
        ("Requests beside pending ones", beside_pending(all)),
        ("Counts", part(all, Part::Counts, &[metric::WRITES, metric::ALLOCATIONS], &[])),
        ("Codec against hand-written code", codec(operations)),
    ])
}

/// The table has the ratio within rounds, which the medians alone do not give.
fn beside_pending(all: &[Rounds]) -> String {
    noted(PENDING, part(all, Part::Pending, &TIMES, &[(&with_pending(OURS, 1), metric::CPU)]))
}

pub(crate) fn tls(all: &[Rounds]) -> String {
    let [resume, connect] = HANDSHAKES;
    let headlines = [
        (Part::Tls, "ours-tls", OURS, metric::CPU),
        (Part::Tls, "raw-tls", "raw", metric::CPU),
        (Part::Tls, "ours-tls", "published-tls", metric::CPU),
        (Part::Handshakes, resume, connect, metric::P50),
    ];
    sections([
        ("Summary", summary(all, &headlines)),
        ("Requests", part(all, Part::Tls, &TIMES, &[])),
        ("Connections", part(all, Part::Handshakes, &TIMES, &[])),
    ])
}

pub(crate) fn producers(all: &[Rounds]) -> String {
    let headlines = [
        (Part::Producers, "producer", "java", metric::CPU),
        (Part::Batches, "submitting-producer", JAVA_BATCHES, metric::CPU),
        (Part::Batches, "batching-producer", JAVA_BATCHES, metric::CPU),
        (Part::Ordered, "ordered-producer", "java", metric::RATE),
        (Part::Compression, "compressing-producer", "java", metric::CPU),
        (Part::Transactions, "transactions", "java", metric::RATE),
    ];
    let metrics = [&TIMES[..], &[metric::PEAK_MEMORY, metric::JIT]].concat();
    let beside_java = |compared| part(all, compared, &metrics, &[("java", metric::CPU)]);
    let ratios = [("producer", metric::CPU)];
    let calls = [metric::WRITES, metric::WRITES_AND_WAKES, metric::FUTEXES];
    let counter = SyscallCounter::find().map_or("nothing that works here", SyscallCounter::program);
    let counter = format!("Of whole processes, counted by {counter}.");
    sections([
        ("Summary", summary(all, &headlines)),
        ("At Apache's broker", part(all, Part::Producers, &[TIMES, PROCESS].concat(), &ratios)),
        ("Automatic batches", beside_java(Part::Batches)),
        ("Ordered sends", noted(ORDERED, beside_java(Part::Ordered))),
        ("Compression of JSON", beside_java(Part::Compression)),
        ("Transactions", noted(TRANSACTIONS, beside_java(Part::Transactions))),
        ("System calls", noted(&counter, part(all, Part::SystemCalls, &calls, &[]))),
        ("At the embedded broker", part(all, Part::EmbeddedBroker, &TIMES, &ratios)),
    ])
}

pub(crate) fn consumers(all: &[Rounds]) -> String {
    let headlines = [
        ("pull-consumer", "java"),
        ("group-consumer", "java"),
        ("pop-consumer", "java"),
        ("pop-consumer", JAVA_POP),
        ("pull-consumer", RAW_CONSUMER),
        ("group-consumer", RAW_CONSUMER),
    ];
    let mut headlines = Vec::from(headlines.map(|(client, to)| (Part::Consumers, client, to, metric::CPU)));
    headlines.extend(["java", JAVA_POP].map(|to| (Part::Consumers, "pop-consumer", to, metric::RATE)));
    let metrics = [&[metric::RATE, metric::CPU][..], &PROCESS].concat();
    sections([
        ("Summary", summary(all, &headlines)),
        ("Stored messages", noted(STORED, part(all, Part::Consumers, &metrics, &[("java", metric::CPU)]))),
        ("From send to receipt", part(all, Part::Receipts, &[metric::P50, metric::P99], &[])),
    ])
}

/// The texts under their headings, without those that are empty.
pub(crate) fn sections<const N: usize>(sections: [(&str, String); N]) -> String {
    let measured = sections.iter().filter(|(_, text)| !text.is_empty());
    Vec::from_iter(measured.map(|(heading, text)| format!("## {heading}\n\n{text}"))).join("\n")
}

pub(crate) fn noted(note: &str, table: String) -> String {
    if table.is_empty() { table } else { format!("{note}\n\n{table}") }
}

/// The ratio of a client to another under each load of a part, beside the figures that it is taken from.
pub(crate) fn summary<'a>(
    all: impl IntoIterator<Item = &'a Rounds> + Clone,
    ratios: &[(Part, &str, &str, Metric)],
) -> String {
    let rows = ratios.iter().flat_map(|&(part, client, to, metric)| {
        by_load(all.clone(), part).into_iter().filter_map(move |rounds| {
            let ratio = shown(Some(rounds.ratio(client, to, metric)?));
            let [first, second] = [client, to].map(|name| shown(rounds.metric(name, metric)));
            Some(vec![
                format!("{client} ÷ {to}"),
                load(rounds.load),
                metric.heading.to_owned(),
                first,
                second,
                ratio,
            ])
        })
    });
    table(&["clients", "load", "figure", "first", "second", "ratio"].map(str::to_owned), rows)
}

pub(crate) fn codec(operations: &[CodecOperation]) -> String {
    let row = |operation: &CodecOperation| {
        let CodecOperation { name, codec, raw, ratio } = operation;
        [&[(*name).to_owned()][..], &[codec, raw, ratio].map(|times| shown(Some(*times)))].concat()
    };
    let headings = ["operation", "codec ns", "by hand ns", "ratio"].map(str::to_owned);
    table(&headings, operations.iter().map(row))
}

pub(crate) fn part(all: &[Rounds], part: Part, metrics: &[Metric], ratios: &[(&str, Metric)]) -> String {
    clients(by_load(all, part), metrics, ratios)
}

fn by_load<'a>(all: impl IntoIterator<Item = &'a Rounds>, part: Part) -> Vec<&'a Rounds> {
    let mut rounds = Vec::from_iter(all.into_iter().filter(|rounds| rounds.part == part));
    rounds.sort_by_key(|rounds| rounds.load);
    rounds
}

/// A load, without its workers and connections if there is one.
fn load(Load { workers, connections, body, in_flight }: Load) -> String {
    let several = |count, name| if count > 1 { format!(", {count} {name}") } else { String::new() };
    format!(
        "{in_flight} in flight, {body} bytes{}{}",
        several(workers, "workers"),
        several(connections, "connections")
    )
}

/// A table with one row for each client under each load. A ratio is that of the client's metric to another
/// client's.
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
        [load(rounds.load), client.to_owned()].into_iter().chain(values.map(shown)).collect()
    };
    let rows =
        all.into_iter().flat_map(|rounds| rounds.clients.iter().map(move |client| row(rounds, client)));
    table(&headings, rows)
}

/// Empty if there are no rows.
pub(crate) fn table(headings: &[String], rows: impl Iterator<Item = Vec<String>>) -> String {
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let rows = rows.map(|row| line(&row)).collect::<String>();
    if rows.is_empty() {
        return rows;
    }
    format!("{}|{}\n{rows}", line(headings), "---|".repeat(headings.len()))
}

/// The median and the quartiles, if they differ. Empty if it was not measured.
pub(crate) fn shown(value: Option<Quartiles>) -> String {
    value.map_or_else(String::new, |Quartiles { lower, median, upper, .. }| {
        let [lower, median, upper] = [lower, median, upper].map(number);
        if lower == upper { median } else { format!("{median} [{lower}, {upper}]") }
    })
}

/// The lowest and the highest value, if they differ. Empty if it was not measured.
pub(crate) fn range(value: Option<Quartiles>) -> String {
    value.map_or_else(String::new, |Quartiles { min, max, .. }| {
        let [min, max] = [min, max].map(number);
        if min == max { min } else { format!("{min} to {max}") }
    })
}

/// A value with fewer decimals the larger it is.
pub(crate) fn number(value: f64) -> String {
    let decimals = match value {
        0.0 | 100.0.. => 0,
        10.0.. => 1,
        0.1.. => 2,
        _ => 4,
    };
    format!("{value:.decimals$}")
}

/// The time, commit and machine of a run.
pub(crate) fn stamp() -> String {
    let cores = thread::available_parallelism().map_or(0, usize::from);
    let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpus.lines().find(|line| line.starts_with("model name"));
    let (_, model) = model.and_then(|line| line.split_once(": ")).unwrap_or_default();
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kib = memory.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok()).unwrap_or(0);
    let changes = first_line("git status --porcelain --untracked-files=no -- :!docs :!*.md :!*.svg");
    let changes = if changes.is_some() { " with uncommitted changes" } else { "" };
    let commands =
        ["date -u +%FT%RZ", "git rev-parse --short HEAD", "uname -sr", "rustc --version", "java --version"];
    let [time, commit, kernel, rustc, java] =
        commands.map(|command| first_line(command).unwrap_or_else(|| "unknown".to_owned()));
    format!(
        "Run of {time} at commit {commit}{changes}. Machine: {cores} cores ({model}), {} GiB, {kernel}, {rustc}, {java}.",
        kib >> 20
    )
}

fn first_line(command: &str) -> Option<String> {
    let mut words = command.split(' ');
    let output = Command::new(words.next()?).args(words).current_dir(foreign::root()).output().ok()?;
    String::from_utf8_lossy(&output.stdout).lines().next().map(str::to_owned)
}

const TIMES: [Metric; 4] = [metric::RATE, metric::CPU, metric::P50, metric::P99];
/// The metrics of a whole process.
const PROCESS: [Metric; 4] = [metric::START, metric::THREADS, metric::PEAK_MEMORY, metric::JIT];
const HEAD: &str = "Written by `tests/bench/run`. See [how to read the figures](../README.md#reading-the-figures), and [the clients and the method](../README.md).";
const MEDIANS: &str =
    "Figures are medians, with quartiles in brackets if they differ. Ratios are taken within each round.";
const HALF_LOAD: &str = "Each client gets half of the rate that it has reached just before. Times are taken from when a request was due, and include the wait for one of the 256 callers; the pacing itself adds up to 0.2 ms to each.";
const PENDING: &str = "The last column is the cost of the pending requests. The speed of a shared machine changes between rounds, so the medians of the two rows can come from rounds of different speeds.";
const STORED: &str = "Each handler yields once, here and below. `raw-consumer` has no handlers. \
`java` pulls and sends no acks, so only `java-pop` does the same work as `pop-consumer`. See [POP and pull](../../../docs/performance.md#pop-and-pull).";
const ORDERED: &str = "1,000 sharding keys in 4 queues. Java keeps the order with one thread per queue that sends synchronously, so it has 4 messages in flight.";
const TRANSACTIONS: &str =
    "`Transaction::commit` waits for the broker's response. Java sends its commit one-way.";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Measurement, loads::MANY_PENDING};

    #[test]
    fn the_ratio_beside_pending_requests_is_shown_because_the_medians_can_mislead() {
        let run = |cpu_ns| Some(Measurement { requests: 1, wall_ns: 1, cpu_ns, ..Measurement::default() });
        let cpu_ns = [[3_300, 3_350], [3_320, 4_600], [3_380, 4_620], [4_500, 4_640], [4_600, 4_650]];
        let page = beside_pending(&[Rounds {
            part: Part::Pending,
            load: MOST,
            clients: [1, MANY_PENDING].map(|pending| with_pending(OURS, pending)).into(),
            measurements: cpu_ns.map(|round| round.map(run).into()).into(),
        }]);
        assert!(page.contains("| 3.38 [3.32, 4.50] |") && page.contains("| 4.62 [4.60, 4.64] |"), "{page}");
        assert!(page.ends_with("| 1.03 [1.02, 1.37] |\n"), "{page}");
    }
}
