//! `rmq doctor`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use indicatif::ProgressBar;
use rocketmq_client::cli::{
    advice::Advice,
    doctor::{Check, CheckStatus, DoctorOptions, diagnose},
};
use rocketmq_transport::{Connector as _, TcpConnector};
use serde::Serialize;

use crate::{
    connect::{self, args::ConnectArgs},
    error::{CommandError, INCOMPLETE},
    input::values::{millis, seconds},
    output::{
        OutputFormat,
        json::{self, micros},
        stdout,
        wrap::hanging,
    },
};

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Checks the route, the permissions and the brokers of this topic [default: all brokers]
    #[arg(short, long)]
    pub(crate) topic: Option<String>,

    /// Checks this consumer group's members, queue owners and offsets. Checks the permission to read instead
    /// of the permission to send
    #[arg(short, long)]
    pub(crate) group: Option<String>,

    /// Checks that this producer group is registered with each of the topic's brokers, so that they can ask
    /// it about undecided transactions
    #[arg(long, value_name = "GROUP", requires = "topic")]
    pub(crate) producer_group: Option<String>,

    /// Reports a finding if a broker does not support POP
    #[arg(long)]
    pub(crate) pop: bool,

    /// Checks each broker's settings even with credentials and without TLS. The broker then sends its root
    /// password unencrypted. Without the settings, no-replica is found only if the route lists replicas of
    /// other brokers
    #[arg(long)]
    pub(crate) broker_settings: bool,

    /// How long a message must have waited before its queue can count as stuck; a bare number is seconds
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = seconds, requires = "group")]
    pub(crate) stuck_after: Duration,

    /// How long to wait before rechecking a group that seems to have a problem. This should exceed the time
    /// its members need to commit and rebalance. A bare number is seconds
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = seconds, requires = "group")]
    pub(crate) watch: Duration,

    /// Timeout of each step; a bare number is milliseconds
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = millis)]
    pub(crate) timeout: Duration,

    /// Output format
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,

    #[command(flatten, next_help_heading = "Connection")]
    pub(crate) connect: ConnectArgs,
}

/// Checks a set-up, and prints each step.
pub(crate) async fn run(args: DoctorArgs) -> Result<ExitCode, CommandError> {
    let DoctorArgs {
        topic,
        group,
        producer_group,
        pop,
        broker_settings,
        stuck_after,
        watch,
        timeout,
        output,
        connect,
    } = args;
    let builder = connect::builder(&connect)?;
    let resolver = TcpConnector::new().resolver().filter(|_| connect.network.socks5.is_none());
    // It is drawn only on a terminal.
    let spinner = ProgressBar::new_spinner().with_message(match group {
        Some(_) => format!("checking; a group with a problem is watched for {watch:?}"),
        None => "checking".to_owned(),
    });
    spinner.enable_steady_tick(Duration::from_millis(100));
    let options = DoctorOptions {
        topic,
        group,
        producer_group,
        needs_pop: pop,
        reads_broker_settings: broker_settings,
        timeout,
        stuck_after,
        watch,
        resolver,
    };
    let checks = diagnose(builder, options).await;
    spinner.finish_and_clear();
    let checks = checks.map_err(connect::invalid)?;
    let to_text = |advice: &Advice| match output {
        OutputFormat::Text => connect.add_to_commands(advice.clone()),
        OutputFormat::Json => advice.to_string(),
    };
    let steps: Vec<_> = checks.iter().map(|check| StepReport::new(check, to_text)).collect();
    let count = |status| steps.iter().filter(|step| step.status == status).count();
    let report = DoctorReport { findings: count("finding"), skipped: count("skipped"), steps };
    stdout::print(&match output {
        OutputFormat::Text => text(&report).into_bytes(),
        OutputFormat::Json => json::line(&report),
    })?;
    Ok(if report.findings == 0 { ExitCode::SUCCESS } else { ExitCode::from(INCOMPLETE) })
}

fn text(report: &DoctorReport<'_>) -> String {
    let mut lines = Vec::new();
    for steps in report.steps.chunk_by(|one, next| one.subject == next.subject) {
        lines.push(format!("{}\n", steps[0].subject));
        for StepReport { step, status, elapsed_us, detail, finding, remedy, .. } in steps {
            let ms = Duration::from_micros(*elapsed_us).as_secs_f64() * 1_000.0;
            let (status, name) =
                finding.map_or((*status, String::new()), |name| ("FINDING", format!("{name}: ")));
            let detail = name + detail;
            lines.push(hanging(&format!("  {status:7}  {step:11} {ms:7.1} ms  "), &detail));
            lines.extend(remedy.as_ref().map(|remedy| hanging("           remedy: ", remedy)));
        }
    }
    let DoctorReport { findings, skipped, steps } = report;
    let is_group_skipped = steps.iter().any(|step| (step.step, step.status) == ("group", "skipped"));
    let caveat = if is_group_skipped { "; the group was not checked" } else { "" };
    format!("{}\nsteps: {}, skipped: {skipped}, findings: {findings}{caveat}\n", lines.concat(), steps.len())
}

#[derive(Serialize)]
struct DoctorReport<'a> {
    findings: usize,
    skipped: usize,
    steps: Vec<StepReport<'a>>,
}

#[derive(Serialize)]
struct StepReport<'a> {
    subject: &'a str,
    step: &'a str,
    status: &'a str,
    elapsed_us: u64,
    detail: String,
    finding: Option<&'a str>,
    remedy: Option<String>,
}

impl<'a> StepReport<'a> {
    fn new(check: &'a Check, to_text: impl Fn(&Advice) -> String) -> Self {
        let (status, finding, remedy) = match &check.status {
            CheckStatus::Ok => ("ok", None, None),
            CheckStatus::Note { .. } => ("note", None, None),
            CheckStatus::Skipped => ("skipped", None, None),
            CheckStatus::Finding { name, remedy } => ("finding", Some(*name), Some(to_text(remedy))),
        };
        let Check { subject, step, elapsed, detail, .. } = check;
        let detail = match &check.status {
            CheckStatus::Note { advice: Some(advice) } => format!("{detail}; {}", to_text(advice)),
            _ => detail.clone(),
        };
        Self { subject, step, status, elapsed_us: micros(*elapsed), detail, finding, remedy }
    }
}
