//! `rmq explain`. The analysis itself is in the library's `explain` module.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, IsTerminal as _},
    mem,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use clap::Args;
use rocketmq_client::cli::{
    Mutex,
    explain::{
        self, Entry, LogAnalysis,
        source::{self, STDIN},
    },
};
use rocketmq_transport::Excerpt;
use tokio::{signal, task, time::sleep};

use crate::{
    error::{CommandError, INCOMPLETE},
    input::time::local_zone,
    output::{OutputFormat, stderr, stdout},
};

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// Log files (plain or gzip), a quoted log line, or a name to describe: an error code such as RMQ-T01, a
    /// cause such as peer-silent, an event such as handler_failed, or a finding of `rmq doctor` such as
    /// stuck-offsets [default: -, standard input]
    #[arg(value_name = "FILE|NAME")]
    pub(crate) inputs: Vec<PathBuf>,

    /// Also writes the report to FILE as a self-contained web page. If FILE does not end in .html, it is read
    /// as the log instead, and the page goes to standard output
    ///
    /// The chart spreads the failures of an aggregated line over the time since the previous such line, at
    /// most 32 seconds. Mixed logs of several processes can therefore give uneven bars, but correct totals.
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,

    /// Output format: text explains the 20 most frequent causes; json prints one line per group of failures,
    /// then a summary
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,
}

/// Describes a code, cause, event or finding, or explains the failures in logs.
pub(crate) async fn run(args: ExplainArgs) -> Result<ExitCode, CommandError> {
    let ExplainArgs { mut inputs, html, output } = args;
    if let ([input], None) = (&inputs[..], &html)
        && let Some(entry) = entry(input)?
    {
        stdout::print(&match output {
            OutputFormat::Text => entry.to_text().into_bytes(),
            OutputFormat::Json => entry.json_line(),
        })?;
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(log) = html.as_ref().filter(|file| !is_page(file)) {
        if !inputs.is_empty() || output == OutputFormat::Json {
            return Err(CommandError::usage("--html: the file name has to end with .html"));
        }
        inputs.push(log.clone());
    }
    if inputs.is_empty() {
        inputs.push(STDIN.into());
    }
    for input in &inputs {
        source::check(input).map_err(|error| CommandError::usage(unreadable(input, &error)))?;
    }
    if let Err(reason) = local_zone() {
        stderr::print(&format!("warning: times without a zone are read as UTC: {reason}"));
    }
    let analysis = if html.is_some() { LogAnalysis::with_timeline() } else { LogAnalysis::default() };
    let (analysis, code) = read_until_interrupted(inputs, analysis).await?;
    match html {
        Some(page) if is_page(&page) => {
            print(&analysis, output)?;
            File::create(&page).and_then(|file| analysis.write_html(file)).map_err(|error| {
                let page = Excerpt::text(page.display());
                CommandError::failed(format_args!("{page} cannot be written: {error}"))
            })?;
        }
        Some(_) => analysis.write_html(io::stdout().lock()).map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => CommandError::OutputClosed,
            _ => CommandError::failed(format_args!("the output cannot be written: {error}")),
        })?,
        None => print(&analysis, output)?,
    }
    Ok(code)
}

/// The code, cause, event or finding that `input` names. A file of that name takes precedence.
fn entry(input: &Path) -> Result<Option<Entry>, CommandError> {
    if input == Path::new(STDIN) || input.exists() {
        return Ok(None);
    }
    let name = input.to_string_lossy();
    let name = name.trim();
    if let Some(entry) = Entry::find(name) {
        return Ok(Some(entry));
    }
    let code = name.to_ascii_uppercase();
    let code = code.strip_prefix("RMQ-").unwrap_or(&code);
    if matches!(code.as_bytes(), [b'A'..=b'Z', b'0'..=b'9', b'0'..=b'9']) {
        return Err(CommandError::usage(format_args!(
            "RMQ-{code} is not an error code in this version: see docs/errors.md"
        )));
    }
    if name.chars().all(|c| c.is_ascii_alphabetic() || c == '-' || c == '_') {
        return Err(CommandError::usage(format_args!(
            "{} cannot be read: there is no such file, cause (docs/errors.md) or event \
             (docs/reference/events.md), and no such finding of `rmq doctor`",
            Excerpt::name(name)
        )));
    }
    Ok(None)
}

fn is_page(file: &Path) -> bool {
    file.extension().is_some_and(|end| end.eq_ignore_ascii_case("html") || end.eq_ignore_ascii_case("htm"))
}

/// Reads to the end or to Ctrl-C. Standard input may never end, so its new groups are announced on standard
/// error.
async fn read_until_interrupted(
    inputs: Vec<PathBuf>,
    analysis: LogAnalysis,
) -> Result<(LogAnalysis, ExitCode), CommandError> {
    let follows = inputs.iter().any(|input| input == Path::new(STDIN));
    if follows && io::stdin().is_terminal() {
        stderr::print("reading standard input: paste lines, then press Ctrl-D");
    }
    let analysis = Arc::new(Mutex::new(analysis));
    let shared = Arc::clone(&analysis);
    let mut reader = task::spawn_blocking(move || {
        let mut code = ExitCode::SUCCESS;
        for input in &inputs {
            if let Err(error) = explain::read(input, &shared) {
                stderr::print(&format!("error: {}", unreadable(input, &error)));
                code = ExitCode::from(INCOMPLETE);
            }
        }
        code
    });
    let interrupt = signal::ctrl_c();
    tokio::pin!(interrupt);
    let mut announced = BTreeSet::new();
    let code = loop {
        tokio::select! {
            code = &mut reader => break code.map_err(CommandError::failed)?,
            interrupted = &mut interrupt => {
                interrupted.map_err(CommandError::failed)?;
                stderr::print("interrupted: the report covers the lines read so far");
                break if follows { ExitCode::SUCCESS } else { ExitCode::from(INCOMPLETE) };
            }
            () = sleep(Duration::from_secs(1)), if follows => announce(&analysis.lock(), &mut announced),
        }
    };
    let analysis = mem::take(&mut *analysis.lock());
    Ok((analysis, code))
}

/// Prints the titles of the earliest findings, except those already `announced`.
fn announce(analysis: &LogAnalysis, announced: &mut BTreeSet<String>) {
    for title in analysis.first_titles() {
        if !announced.contains(&title) {
            stderr::print(&format!("found {title}"));
            announced.insert(title);
        }
    }
}

fn print(analysis: &LogAnalysis, output: OutputFormat) -> Result<(), CommandError> {
    match output {
        OutputFormat::Text => stdout::print(analysis.to_text().as_bytes()),
        OutputFormat::Json => {
            if let Some(notice) = analysis.unreadable_notice() {
                stderr::print(&format!("warning: {notice}"));
            }
            analysis.json_lines().try_for_each(|line| stdout::print(&line))
        }
    }
}

fn unreadable(input: &Path, error: &io::Error) -> String {
    format!("{} cannot be read: {error}", source::name(input))
}
