//! The soak: producers and all three consumers at two brokers with synchronous flush, under seeded faults.
//!
//! Four processes use the brokers: two of our [`service`], and a Java member in each of the groups `mixed` and `keyed`. They print what they do, and
//! this process audits that against the store, which Java reads.

mod deployment;
mod faults;
mod producers;
mod service;

use std::{
    path::Path,
    process::{self, ExitCode},
    time::Duration,
};

use anyhow::{Result, ensure};
use clap::Parser;
use fastrand::Rng;
use rocketmq_tests::audit::{Finding, Resources};

use self::{
    deployment::{Application, Deployment},
    faults::Step,
};

/// Sends and receives messages at real brokers under faults, and audits each of them. A failed run keeps its files in target/soak.
#[derive(Parser)]
#[command(name = "tests/soak/run")]
struct Options {
    /// The messages that get a receipt, rounded up to hundreds. Each kind of fault occurs once per 500,000.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    messages: u32,
    /// Decides the order, targets and lengths of the faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The round trip between our services and the brokers in milliseconds. Java's members connect directly.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(..=200))]
    round_trip_ms: u64,
    /// Moves a group past unread messages in the first tenth, so that the audit must fail.
    #[arg(long)]
    plant_loss: bool,
    /// The seconds without progress after which a wait ends. The locks of a killed member last for 60.
    #[arg(long, default_value_t = 240)]
    patience: u64,
    /// Runs a service with this name, name server and address map.
    #[arg(long, hide = true, num_args = 3)]
    service: Vec<String>,
}

fn main() -> Result<ExitCode> {
    let options = Options::parse();
    if let [name, name_server, address_map] = &options.service[..] {
        return service::run(name, name_server, address_map).map(|()| ExitCode::SUCCESS);
    }
    let round_trip = Duration::from_millis(options.round_trip_ms);
    println!("{} messages, seed {}, round trip {round_trip:?}", options.messages, options.seed);
    let mut deployment = Deployment::start(Duration::from_secs(options.patience), round_trip)?;
    let resources = soak(&mut deployment, &options);
    // A run that has stopped early is audited too, which names the messages that it waited for.
    let resources = resources.inspect_err(|error| deployment.note(format!("stopped: {error:#}"))).ok();
    match audit(&mut deployment, resources) {
        Ok(()) => {
            deployment.note("passed");
            Ok(ExitCode::SUCCESS)
        }
        Err(error) => {
            deployment.note(format!("FAILED: {error:#}"));
            let folder = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target").join("soak");
            let folder = folder.join(format!("{}-{}", options.seed, process::id()));
            deployment.keep(&folder)?;
            println!("the journal, the output of each process and the stores are in {}", folder.display());
            Ok(ExitCode::FAILURE)
        }
    }
}

/// Returns what the long-lived service holds after the first tenth, and at the end.
fn soak(deployment: &mut Deployment, options: &Options) -> Result<[Resources; 2]> {
    let mut rng = Rng::with_seed(options.seed);
    let tenth = options.messages.div_ceil(100) as usize * 10;
    deployment.deploy()?;
    let mut first = faults::warm_up(&mut rng);
    first.extend(options.plant_loss.then_some(faults::PLANTED_LOSS));
    let (mut previous, mut before) = (phase(deployment, &first, tenth)?, deployment.measure()?);
    // Tasks that are left from the last fault would hide as many leaked ones.
    while before.tasks < previous.tasks {
        (previous, before) = (before, deployment.measure()?);
    }
    let rest = faults::rounds(&mut rng, options.messages.div_ceil(500_000) as usize);
    let mut after = phase(deployment, &rest, 9 * tenth)?;
    // Duplicates may still be on their way, and an unused connection stays for 100 s. A leak outlasts both.
    for _ in 0..24 {
        if after.has_leaked_since(before) {
            after = deployment.measure()?;
        }
    }
    Ok([before, after])
}

/// Divides `messages` among the steps, and measures the service once all are consumed.
fn phase(deployment: &mut Deployment, steps: &[Step], messages: usize) -> Result<Resources> {
    let until = |step: usize| messages / producers::UNIT * step / steps.len();
    for (index, step) in steps.iter().enumerate() {
        deployment.send(until(index + 1) - until(index))?;
        step.run(deployment)?;
        deployment.wait_for_receipts()?;
    }
    deployment.drain()?;
    deployment.measure()
}

fn audit(deployment: &mut Deployment, resources: Option<[Resources; 2]>) -> Result<()> {
    if resources.is_none() {
        // The store is read when nothing is sent any more.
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

const BROKERS: [&str; 2] = ["broker-a", "broker-b"];
/// Each topic and its groups. The last two have keys, and only one broker each: otherwise a key would move when a broker leaves the route.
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
