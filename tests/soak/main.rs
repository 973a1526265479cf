//! The soak test: every kind of producer and consumer against two brokers with synchronous flush, under
//! seeded faults, an outage and a quiet period.
//!
//! Four processes use the brokers: two instances of our [`service`], and one Java member in each of the
//! groups `mixed` and `keyed`. They print what they do, and this process audits their output against the
//! brokers' stores, which a Java program reads.

mod commands;
mod deployment;
mod faults;
mod producers;
mod quota;
mod records;
mod requests;
mod service;
mod transactions;

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
    thread::sleep,
    time::Duration,
};

use anyhow::{Result, ensure};
use clap::Parser;
use fastrand::Rng;
use rocketmq_tests::audit::{Finding, Resources};

use self::{
    deployment::{Application, Deployment},
    faults::Step,
    records::Records,
};

/// Sends and receives messages against real brokers under faults, and audits every message. Each run keeps
/// its records in target/soak.
#[derive(Parser)]
#[command(name = "tests/soak/run")]
struct Options {
    /// The number of confirmed messages to send, rounded up to hundreds. Each kind of fault occurs once per
    /// 500,000.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    messages: u32,
    /// Seeds the order, targets and durations of the faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The round trip between our services and the brokers in milliseconds. Java's members connect directly.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(..=200))]
    round_trip_ms: u64,
    /// The length of the quiet period after the faults, in seconds.
    #[arg(long, default_value_t = 630, value_parser = clap::value_parser!(u64).range(..=86_400))]
    quiet: u64,
    /// The length of the final broker outage, in seconds.
    #[arg(long, default_value_t = 130, value_parser = clap::value_parser!(u64).range(..=86_400))]
    outage: u64,
    /// The maximum number of faults between the warm-up and the outage, for a short trial.
    #[arg(long)]
    max_faults: Option<usize>,
    /// Instead of running, audits an earlier run's records and lists its duplicates in bursts.
    #[arg(long, value_name = "FOLDER", exclusive = true)]
    audit: Option<PathBuf>,
    /// Moves a group past unread messages in the first tenth, so that the audit must fail.
    #[arg(long)]
    plant_loss: bool,
    /// How many seconds without progress fail the run. A killed member's locks last for 60.
    #[arg(long, default_value_t = 240)]
    patience: u64,
    /// Runs a service with this name, name server, address map and database.
    #[arg(long, hide = true, num_args = 4)]
    service: Vec<String>,
}

fn main() -> Result<ExitCode> {
    let options = Options::parse();
    if let [name, name_server, address_map, database] = &options.service[..] {
        return service::run(name, name_server, address_map, database.as_ref()).map(|()| ExitCode::SUCCESS);
    }
    if let Some(folder) = &options.audit {
        return audit_records(folder);
    }
    let round_trip = Duration::from_millis(options.round_trip_ms);
    println!("{} messages, seed {}, round trip {round_trip:?}", options.messages, options.seed);
    let records = Records::create(options.seed)?;
    println!("the records are in {}", records.folder.display());
    let mut deployment = Deployment::start(records, Duration::from_secs(options.patience), round_trip)?;
    let resources = soak(&mut deployment, &options);
    // A run that stopped early is audited too, so that the report names the messages it was waiting for.
    let resources = resources.inspect_err(|error| deployment.note(format!("stopped: {error:#}"))).ok();
    match audit(&mut deployment, resources) {
        Ok(()) => {
            deployment.note("passed");
            remove_stores(&deployment.keep()?)?;
            Ok(ExitCode::SUCCESS)
        }
        Err(error) => {
            deployment.note(format!("FAILED: {error:#}"));
            println!("the output of each process and the stores are in {}", deployment.keep()?.display());
            Ok(ExitCode::FAILURE)
        }
    }
}

fn audit_records(folder: &Path) -> Result<ExitCode> {
    let ledger = records::read(folder)?;
    let findings = ledger.findings();
    println!("{}\n{ledger}\n{findings}", ledger.bursts());
    Ok(if findings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Deletes the brokers' stores. They take gigabytes, and the records already list their messages.
fn remove_stores(processes: &Path) -> Result<()> {
    for process in fs::read_dir(processes)? {
        let store = process?.path().join("store");
        if store.exists() {
            fs::remove_dir_all(store)?;
        }
    }
    Ok(())
}

/// Runs the soak test. Returns the long-lived service's resource use after the first tenth and at the end.
fn soak(deployment: &mut Deployment, options: &Options) -> Result<[Resources; 2]> {
    let mut rng = Rng::with_seed(options.seed);
    let tenth = options.messages.div_ceil(100) as usize * 10;
    deployment.deploy()?;
    let mut first = faults::warm_up(&mut rng);
    first.extend(options.plant_loss.then_some(faults::PLANTED_LOSS));
    phase(deployment, &first, tenth)?;
    let mut previous = deployment.measure()?;
    let mut before = deployment.measure()?;
    // Tasks left over from the last fault would inflate the baseline, and hide as many leaked tasks.
    while before.tasks < previous.tasks {
        (previous, before) = (before, deployment.measure()?);
    }
    let mut rest = faults::rounds(&mut rng, options.messages.div_ceil(500_000) as usize);
    rest.truncate(options.max_faults.unwrap_or(usize::MAX));
    rest.push(faults::outage(&mut rng, Duration::from_secs(options.outage)));
    let last_units = (tenth / quota::UNIT).min(MAX_UNITS_AFTER_QUIET);
    phase(deployment, &rest, 9 * tenth - last_units * quota::UNIT)?;
    rest_and_resume(deployment, Duration::from_secs(options.quiet), last_units)?;
    let mut after = deployment.measure()?;
    // Duplicates may still be in flight, and an idle connection stays open for 100 s. A leak outlasts both.
    for _ in 0..24 {
        if after.has_leaked_since(before) {
            after = deployment.measure()?;
        }
    }
    Ok([before, after])
}

/// Divides `messages` among the steps, and waits until all are consumed.
fn phase(deployment: &mut Deployment, steps: &[Step], messages: usize) -> Result<()> {
    let until = |step: usize| messages / quota::UNIT * step / steps.len();
    for (index, step) in steps.iter().enumerate() {
        deployment.send(until(index + 1) - until(index), step.traffic_time())?;
        step.run(deployment)?;
        deployment.wait_for_receipts()?;
    }
    deployment.drain()
}

/// Sends nothing for `quiet`. After that, every role must succeed on its first try.
fn rest_and_resume(deployment: &mut Deployment, quiet: Duration, units: usize) -> Result<()> {
    deployment.note(format!("quiet for {quiet:?}"));
    sleep(quiet);
    deployment.record("calm")?;
    deployment.note(format!("killing a service with {ORPHANS} open transactions"));
    deployment.orphan_transactions(ORPHANS)?;
    // Only the long-lived service's idle checker is left. A send would re-register it, so nothing is sent
    // until the checks are done.
    deployment.drain()?;
    deployment.send(units, faults::TRAFFIC_TIME)?;
    deployment.wait_for_receipts()?;
    deployment.launch(Application::Replaced)?;
    deployment.drain()
}

fn audit(deployment: &mut Deployment, resources: Option<[Resources; 2]>) -> Result<()> {
    if resources.is_none() {
        // Stop all sends before reading the store.
        deployment.kill(Application::LongLived)?;
    }
    deployment.read_store()?;
    // Stored messages without a receipt must be delivered, too.
    let drained = if resources.is_some() { deployment.drain() } else { Ok(()) };
    let dead_letters = deployment.read_dead_letters();
    [Application::LongLived, Application::Replaced].into_iter().try_for_each(|it| deployment.kill(it))?;
    let mut findings = deployment.ledger.findings();
    deployment.note(format!("counts\n{}", deployment.ledger));
    if let Some([before, after]) = resources {
        let tolerance = Resources::TOLERANCE;
        deployment.note(format!("resources\nfirst tenth: {before}\nend: {after}\ntolerance: {tolerance}"));
        if after.has_leaked_since(before) {
            findings.add(Finding::Leak, after);
        }
    }
    deployment.note(format!("audit\n{findings}"));
    ensure!(findings.is_empty(), "the audit has findings");
    ensure!(!deployment.has_panicked, "a service has logged a panic");
    ensure!(resources.is_some(), "the run has stopped early");
    ensure!(deployment.ledger.calls.len() == CONSUMERS, "a consumer has processed nothing");
    drained.and(dead_letters)
}

/// The transactions that are open when their process is killed.
const ORPHANS: usize = 40;
const MAX_UNITS_AFTER_QUIET: usize = 1_000;
const BROKERS: [&str; 2] = ["broker-a", "broker-b"];
/// Each topic and its groups. The last two topics use keys and have only one broker each, because a key would
/// otherwise move when a broker leaves the route.
const TOPICS: [(&str, [&str; 2]); 4] = [
    ("mixed-orders", ["mixed", "pop"]),
    ("mixed-refunds", ["mixed", "pop"]),
    ("keyed-orders", ["keyed", "pull"]),
    ("keyed-refunds", ["keyed", "pull"]),
];
/// The groups with a Java member, and their modes.
const SHARED_GROUPS: [(&str, &str); 2] = [("mixed", "Concurrent"), ("keyed", "ByKey")];
/// Both services are in four groups, and Java is in two.
const CONSUMERS: usize = 10;
