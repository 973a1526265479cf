//! The client's log on standard error, by `-v` and `RUST_LOG`.

use std::{env, fmt, io};

use rocketmq_transport::{Excerpt, text::unquote};
use tracing::Event;
use tracing_subscriber::{
    EnvFilter, Registry,
    fmt::{
        FmtContext, FormatEvent, FormatFields,
        format::{DefaultFields, Writer},
    },
};

use crate::error::CommandError;

/// Whether a log is written to standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StderrLog {
    On,
    Off,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

/// Starts the log. It is off by default, since the report has what the user needs.
///
/// `RUST_LOG` has priority: `verbose` sets the level of the targets that it does not name.
pub(crate) fn start(verbose: u8, format: Option<LogFormat>) -> Result<StderrLog, CommandError> {
    let variable = match env::var(VARIABLE) {
        Ok(variable) => variable,
        Err(env::VarError::NotPresent) => String::new(),
        Err(env::VarError::NotUnicode(_)) => {
            return Err(CommandError::usage(format_args!("{VARIABLE} is not UTF-8")));
        }
    };
    let directives = directives(verbose, &variable).or_else(|| format.map(|_| "warn".to_owned()));
    let Some(directives) = directives else {
        print_warnings_without_an_error();
        return Ok(StderrLog::Off);
    };
    let filter = EnvFilter::builder().parse(directives).map_err(|error| {
        let variable = Excerpt::name(&variable);
        CommandError::usage(format_args!(
            "{VARIABLE} is {variable:?}: {error}; write a level, or target=level, separated by commas"
        ))
    })?;
    let log =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr).log_internal_errors(false);
    match format {
        Some(LogFormat::Json) => log.json().init(),
        Some(LogFormat::Text) | None => log.init(),
    }
    Ok(StderrLog::On)
}

/// Enables the warnings that come from successful calls, which no report would otherwise show.
fn print_warnings_without_an_error() {
    let log =
        tracing_subscriber::fmt().with_writer(io::stderr).log_internal_errors(false).event_format(Remark);
    log.with_env_filter("rocketmq::compatibility=warn,rocketmq::offset_file=warn").init();
}

/// Formats an event like the program's own warnings.
struct Remark;

impl FormatEvent<Registry, DefaultFields> for Remark {
    fn format_event(
        &self,
        context: &FmtContext<'_, Registry, DefaultFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        writer.write_str("warning: ")?;
        context.format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}

/// The directives of the filter; none for no log. Of two directives for the same target the later one
/// applies.
fn directives(verbose: u8, variable: &str) -> Option<String> {
    let level = match verbose {
        0 => None,
        1 => Some("info"),
        2 => Some("debug"),
        _ => Some("trace"),
    };
    let named = unquote(variable).split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let all: Vec<_> = level.into_iter().chain(named).collect();
    (!all.is_empty()).then(|| all.join(","))
}

/// The text of `rmq --help` about the log, in lines that fit a terminal of 100 columns.
pub(crate) const HELP: &str = "\
The RUST_LOG environment variable sets log levels by target, and takes precedence: -v
applies only to the targets that it does not name. For example:
`RUST_LOG=rocketmq::request=warn,rocketmq_transport=debug`.

Targets:
  rocketmq::request   failed requests: the stage, the time spent, and whether the broker
                      may have the message (warn); similar failures are aggregated
  rocketmq::compatibility
                      limitations of old brokers (warn); printed even with logging off
  rocketmq::offset_file
                      a --broadcast file that does not match the route (warn); printed
                      even with logging off
  rocketmq::span      the spans of sends and other operations, and their attempts (debug)
  rocketmq_transport  connections: dialled, retired, closed (info), late responses
                      (debug), unsolicited responses (warn); the embedded broker's too
  rocketmq_client     failed route lookups (debug), unhealthy brokers and refused
                      heartbeats (warn), brokers that have recovered (info)";

const VARIABLE: &str = "RUST_LOG";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directives_of_the_variable_follow_the_level_and_so_have_priority() {
        for (verbose, variable, expected) in [
            (0, "", None),
            (0, " ", None),
            (0, "warn", Some("warn")),
            (0, "\"warn, a=debug\"\r", Some("warn,a=debug")),
            (1, "", Some("info")),
            (3, "", Some("trace")),
            (9, "", Some("trace")),
            (2, "rocketmq::request=off", Some("debug,rocketmq::request=off")),
        ] {
            assert_eq!(directives(verbose, variable).as_deref(), expected, "{verbose} {variable:?}");
        }
    }
}
