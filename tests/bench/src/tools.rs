//! `rmq` beside Apache's mqadmin, across a network. [`METHOD`] describes the measurement.

mod jobs;

use std::{
    net::SocketAddr,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rocketmq_tests::relay::Relay;

use self::jobs::{JOBS, Job};
use crate::{
    Result,
    broker::Broker,
    foreign,
    process::ClientProcess,
    program::{ClientProgram, rmq_path},
    quartiles::Quartiles,
    report,
    server::Backend,
};

/// The names by which `--parts` chooses jobs.
pub(crate) fn job_names() -> impl Iterator<Item = &'static str> {
    JOBS.iter().map(|job| job.name)
}

/// Measures the chosen jobs, and returns the text of the page. A round that fails is added to `failures`.
pub(crate) fn measure(
    is_chosen: impl Fn(&str) -> bool,
    max_rounds: usize,
    failures: &mut Vec<String>,
) -> Result<String> {
    let jobs = Vec::from_iter(JOBS.iter().filter(|job| is_chosen(job.name)));
    if jobs.is_empty() {
        return Ok(String::new());
    }
    let mqadmin = foreign::admin()?;
    // The round trips decide the times, so the broker does without the optimizing compiler and a warm-up.
    let broker = Broker::start_with(Backend::Relayed, &[])?;
    jobs::prepare(&broker)?;
    broker.relay()?.set_round_trip(ROUND_TRIP);
    let _name_server = Relay::open(broker.cluster.namesrv(), ROUND_TRIP)?;
    let tools = Tools { mqadmin, namesrv: Relay::address(broker.cluster.namesrv()) };
    let mut rows = Vec::new();
    for job in jobs {
        eprintln!("  {}", job.name);
        let mut rounds = Vec::new();
        for round in 0..max_rounds.min(ROUNDS) {
            match tools.run(job, round) {
                Ok(times) => rounds.push(times),
                Err(error) => failures.push(format!("{}: {error}", job.name)),
            }
        }
        rows.push(row(job, &rounds));
    }
    Ok(format!("{}\n{METHOD}", report::table(&HEADINGS.map(str::to_owned), rows.into_iter())))
}

struct Tools {
    mqadmin: ClientProgram,
    namesrv: SocketAddr,
}

/// The milliseconds of one round.
struct Times {
    rmq: f64,
    mqadmin: f64,
    /// The second run of mqadmin in the same JVM.
    mqadmin_again: f64,
}

impl Tools {
    fn run(&self, job: &Job, round: usize) -> Result<Times> {
        let mut command = self.mqadmin.command();
        command.args(job.mqadmin.split(' ')).args(["-n", &self.namesrv.to_string()]);
        let mqadmin = ClientProcess::run(&mut command).map_err(|error| format!("mqadmin: {error}"))?;
        if let Some(before) = job.before_rmq {
            self.rmq(before)?;
        }
        let began = Instant::now();
        let rmq_lines = self.rmq(&job.rmq.replace("ROUND", &round.to_string()))?;
        let rmq = began.elapsed().as_secs_f64() * 1e3;
        // A tool that leaves out part of the job would look fast.
        for (tool, lines) in [("rmq", rmq_lines), ("mqadmin", mqadmin.requests)] {
            if lines < u64::from(job.min_lines) {
                return Err(format!("{tool} has printed only {lines} of {} lines", job.min_lines).into());
            }
        }
        let first_ns = mqadmin.first_ns.ok_or("no time of mqadmin's first run")?;
        Ok(Times { rmq, mqadmin: first_ns as f64 / 1e6, mqadmin_again: mqadmin.wall_ns as f64 / 1e6 })
    }

    /// Runs `rmq` to its end, and returns the number of lines in its output.
    fn rmq(&self, arguments: &str) -> Result<u64> {
        let mut command = Command::new(rmq_path());
        command.args(arguments.split(' ')).args(["--namesrv", &self.namesrv.to_string()]);
        let output = command.stdin(Stdio::null()).output().map_err(|error| format!("rmq: {error}"))?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            let last = errors.lines().last().unwrap_or_default();
            return Err(format!("`rmq {arguments}` ended with {}: {last}", output.status).into());
        }
        Ok(memchr::memchr_iter(b'\n', &output.stdout).count() as u64)
    }
}

fn row(job: &Job, rounds: &[Times]) -> Vec<String> {
    let figures: [fn(&Times) -> f64; 5] = [
        |times| times.rmq,
        |times| times.mqadmin,
        |times| times.mqadmin_again,
        |times| times.rmq / times.mqadmin,
        |times| times.rmq / times.mqadmin_again,
    ];
    let figures = figures.map(|figure| report::shown(Quartiles::of(rounds.iter().map(figure))));
    let command = job.mqadmin.split(' ').next().unwrap_or_default();
    [job.title.to_owned(), format!("`{command}`")].into_iter().chain(figures).collect()
}

const ROUND_TRIP: Duration = Duration::from_millis(10);
const ROUNDS: usize = 3;
const HEADINGS: [&str; 7] = [
    "job of `rmq`",
    "in mqadmin",
    "`rmq` ms",
    "mqadmin ms",
    "mqadmin again ms",
    "`rmq` ÷ mqadmin",
    "`rmq` ÷ mqadmin again",
];
const METHOD: &str = "## Method

A name server and a broker 5.5.0 are behind relays with a round trip of 10 ms. Each job has three rounds. `rmq` and mqadmin 5.5.0 are new processes, timed from their
start until the command has ended. mqadmin then repeats the command in the same JVM. That is the column `mqadmin again`, which leaves out the start of the JVM
and the loading of classes, but opens new connections. A round counts only if both tools print at least a line for each queue or message of the job.

The tools do not do exactly the same work. `rmq group reset` first reads the offsets for its plan, and mqadmin has no plan. `rmq message get` prints the bodies,
and mqadmin only the ids. `rmq group create` checks the existing groups, and mqadmin overwrites a group of the same name.
";
