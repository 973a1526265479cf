//! `rmq`: a command line for Apache RocketMQ that sends, receives, administers and diagnoses.
//!
//! Exit codes: 0 on success, 1 if any part of the work failed, 2 for invalid arguments, and 130 after a
//! second interrupt.
//!
//! `docs/maintainers/architecture.md` describes how the modules are layered.

mod commands;
mod connect;
mod error;
mod input;
mod output;
mod signals;

use std::{env, process::ExitCode};

use clap::{
    FromArgMatches as _,
    error::{ContextKind, ContextValue},
};
use rocketmq_transport::Excerpt;

use crate::{
    commands::Cli,
    error::{CommandError, INCOMPLETE, USAGE},
    output::{log, stderr},
};

fn main() -> ExitCode {
    run(parse()).unwrap_or_else(|error| {
        let (reason, code) = match error {
            CommandError::Usage(reason) => (reason, USAGE),
            CommandError::Failed(reason) => (reason, INCOMPLETE),
            CommandError::OutputClosed => return ExitCode::from(INCOMPLETE),
        };
        stderr::print(&format!("error: {reason}"));
        ExitCode::from(code)
    })
}

/// The arguments. Invalid ones end the process; text that their error quotes is escaped, so that it stays on
/// one line.
fn parse() -> Cli {
    let matches = commands::command().try_get_matches().unwrap_or_else(|mut error| {
        commands::hints::add(&mut error, &Vec::from_iter(env::args_os()));
        for kind in [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand] {
            if let Some(ContextValue::String(quoted)) = error.get(kind) {
                let quoted = Excerpt::name(quoted).to_string();
                error.insert(kind, ContextValue::String(quoted));
            }
        }
        error.exit()
    });
    commands::time_notes(&matches).iter().for_each(|note| stderr::print(note));
    Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}

fn run(cli: Cli) -> Result<ExitCode, CommandError> {
    let log = log::start(cli.verbose, cli.log_format)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| CommandError::failed(format_args!("the runtime cannot be started: {error}")))?;
    let ended = runtime.block_on(cli.command.run(log));
    runtime.shutdown_background();
    ended
}
