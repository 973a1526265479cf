//! Runs comparisons and reports on them.

use std::{fs, time::Duration};

use clap::ValueEnum;
use indicatif::{HumanDuration, ProgressBar, ProgressFinish, ProgressStyle};

use crate::{
    Load, Result, admin,
    clients::call_future_bytes,
    codec,
    comparison::{ComparedClient, Comparison, Part, Rounds, find},
    groups, messages, metric, plan, plot,
    program::{ClientProgram, ServerProcess},
    report,
    server::Backend,
    targets::{self, LOADS},
};

/// The sections of the benchmark. Each has a page of figures in `docs/performance/`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Section {
    Transport,
    Tls,
    Offsets,
    Producers,
    Consumers,
    Groups,
    Admin,
}

/// Measures `sections`, or all of them if there are none, and prints their pages. Writes them and the plot
/// unless the run is quick.
pub(crate) fn run(sections: &[Section], quick: bool) -> Result<()> {
    let sections = if sections.is_empty() { Section::value_variants() } else { sections };
    for section in sections {
        let page = measure(*section, quick)?;
        println!("{page}");
        if !quick {
            fs::write(format!("docs/performance/{section:?}.md").to_lowercase(), page)?;
        }
    }
    Ok(())
}

/// Returns the page of a section.
fn measure(section: Section, quick: bool) -> Result<String> {
    let (targets, tables) = match section {
        Section::Transport => {
            let rounds = run_all(plan::transports(), quick)?;
            let codec = codec::compare()?;
            if !quick {
                plot::draw(&rounds, "docs/performance/throughput.svg")?;
            }
            let targets = targets::of_transport(&rounds, &codec, call_future_bytes()?);
            (targets, report::transport(&rounds, &codec))
        }
        Section::Tls => {
            let rounds = run_all(plan::tls(), quick)?;
            (targets::of_tls(&rounds), report::tls(&rounds))
        }
        Section::Offsets => {
            let rounds = run_all(plan::offsets(), quick)?;
            (targets::of_offsets(&rounds), report::offsets(&rounds))
        }
        Section::Producers => {
            let rounds = run_all(plan::producers(), quick)?;
            (targets::of_producer(&rounds), report::producers(&rounds))
        }
        Section::Consumers => {
            let rounds = run_all(plan::consumers(), quick)?;
            (targets::of_consumers(&rounds), report::consumers(&rounds))
        }
        Section::Admin => return admin::measure(if quick { 1 } else { 5 }),
        Section::Groups => return groups::measure(if quick { 1 } else { 5 }),
    };
    let title = match section {
        Section::Tls => "TLS".to_owned(),
        section => format!("{section:?}"),
    };
    Ok(report::page(&title, &targets::table(&targets), &tables))
}

/// Measures two clients, which may be the same.
pub(crate) fn run_pair(names: [&str; 2], load: Load, rounds: usize) -> Result<()> {
    let client = |place| {
        let name = format!("{}: {}", place + 1, names[place]);
        ComparedClient { name, ..ClientProgram::find(names[place]).into() }
    };
    let clients = [0, 1].map(client);
    let second = clients[1].name.clone();
    let rounds = run_all(vec![Comparison::new(Part::Transports, load, clients, (rounds, 500))], false)?;
    let ratios = [(&*second, metric::RATE), (&*second, metric::CPU)];
    let metrics = [metric::RATE, metric::CPU, metric::P50, metric::P99, metric::TAIL];
    println!("{}", report::clients(&rounds, &metrics, &ratios));
    Ok(())
}

/// Runs the comparisons in order, and shows the progress on standard error.
fn run_all(mut comparisons: Vec<Comparison>, quick: bool) -> Result<Vec<Rounds>> {
    if quick {
        shorten(&mut comparisons);
    }
    let expected = comparisons.iter().map(Comparison::expected_time).sum::<Duration>();
    let style = ProgressStyle::with_template("{elapsed} of about {prefix} [{bar:30}] {msg}")?;
    let progress = ProgressBar::new(expected.as_millis() as u64)
        .with_style(style)
        .with_prefix(HumanDuration(expected).to_string())
        .with_finish(ProgressFinish::AndClear);
    progress.enable_steady_tick(Duration::from_secs(1));
    let mut server = None;
    let mut done = Vec::new();
    for comparison in comparisons {
        progress.set_message(comparison.to_string());
        if progress.is_hidden() {
            let [elapsed, expected] = [progress.elapsed(), expected].map(|time| time.as_secs());
            eprintln!("{elapsed:>4} s of about {expected} s: {comparison}");
        }
        let server = server_for(&mut server, comparison.backend())?;
        let half_rate = |client: &str| {
            let rounds = find(&done, Part::Transports, comparison.load)?;
            Some((rounds.metric(client, metric::RATE)?.median / 2.0) as u64)
        };
        let rate = |client: &str| match comparison.part {
            Part::HalfLoad => half_rate(client),
            Part::Receipts => Some(messages::RATE),
            _ => None,
        };
        let rounds = comparison.run(server, rate)?;
        progress.inc(comparison.expected_time().as_millis() as u64);
        done.push(rounds);
    }
    Ok(done)
}

/// Leaves fewer and shorter rounds, and only what the targets need.
fn shorten(comparisons: &mut Vec<Comparison>) {
    comparisons.retain(|comparison| match comparison.part {
        Part::Transports => LOADS.contains(&comparison.load),
        Part::HalfLoad | Part::EmbeddedBroker | Part::Receipts => false,
        _ => true,
    });
    for comparison in comparisons {
        comparison.rounds = comparison.rounds.min(3);
        comparison.millis = comparison.millis.min(200);
    }
}

/// Returns the running server, or starts one if it is not the right one.
fn server_for(running: &mut Option<ServerProcess>, backend: Backend) -> Result<&ServerProcess> {
    let server = match running.take() {
        // The embedded broker keeps all messages in memory, so it is not used twice.
        Some(server) if server.backend == backend && backend != Backend::Embedded => server,
        other => {
            drop(other);
            ServerProcess::start(backend)?
        }
    };
    Ok(running.insert(server))
}
