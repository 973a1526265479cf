//! `rmq`: sends and receives messages of Apache RocketMQ, prints offsets, routes and topics, and runs a broker in memory.
//!
//! Exit codes: 0 if everything was done, 1 if part of it was not, 2 for invalid arguments, 130 if a second interrupt
//! ended the program.
//!
//! Each file uses only files below it:
//!
//! | file | purpose |
//! |---|---|
//! | `explain`, `explain/…` | `rmq explain` |
//! | `produce`, `produce/…` | `rmq produce` |
//! | `message`, `message/…` | `rmq message` and `rmq dlq` |
//! | `consume`, `consume/…` | `rmq consume` |
//! | `broker`, `cluster`, `completions`, `group`, `group/…`, `doctor`, `id`, `offsets`, `recall`, `request`, `route`, `topic` | `rmq broker` and so on |
//! | `printer`, `report`, `summary`, `stats`, `event` | the report of `rmq produce`, from its output down to one send |
//! | `input`, `lines`; `in_flight`; `signals` | the bodies to be sent; the requests in flight; interrupts |
//! | `outcomes` | the report of a call to several brokers |
//! | `client`, `access`, `tls`, `network` | a client with the name servers, keys, certificates and proxies of the arguments |
//! | `args`, `args/…`, `fault`, `log` | the arguments, and the log that they turn on |
//! | `plan` | plans and `--yes` |
//! | `json`, `table`, `stdout`, `stderr`, `error` | output formats, errors and exit codes |

mod access;
mod args;
mod broker;
mod client;
mod cluster;
mod completions;
mod consume;
mod doctor;
mod error;
mod event;
mod explain;
mod fault;
mod group;
mod id;
mod in_flight;
mod input;
mod json;
mod lines;
mod log;
mod message;
mod network;
mod offsets;
mod outcomes;
mod plan;
mod printer;
mod produce;
mod recall;
mod report;
mod request;
mod route;
mod signals;
mod stats;
mod stderr;
mod stdout;
mod summary;
mod table;
mod tls;
mod topic;

use std::process::ExitCode;

use clap::{
    FromArgMatches as _,
    error::{ContextKind, ContextValue},
};
use rocketmq_transport::Excerpt;

use crate::{
    args::{Cli, Subcommand},
    error::{CommandError, INCOMPLETE, USAGE},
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

/// The arguments. Invalid ones end the process; text that their error quotes is escaped, so that it stays on one line.
fn parse() -> Cli {
    let matches = args::command().try_get_matches().unwrap_or_else(|mut error| {
        for kind in [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand] {
            if let Some(ContextValue::String(quoted)) = error.get(kind) {
                let quoted = Excerpt::name(quoted).to_string();
                error.insert(kind, ContextValue::String(quoted));
            }
        }
        error.exit()
    });
    args::time_notes(&matches).iter().for_each(|note| stderr::print(note));
    Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}

fn run(cli: Cli) -> Result<ExitCode, CommandError> {
    let log = log::start(cli.verbose, cli.log_format)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| CommandError::failed(format_args!("the runtime cannot be started: {error}")))?;
    let ended = runtime.block_on(async {
        match cli.command {
            Subcommand::Broker(args) => broker::run(args).await,
            Subcommand::Cluster(args) => cluster::run(args).await,
            Subcommand::Completions { shell } => completions::run(shell),
            Subcommand::Consume(args) => consume::run(*args).await,
            Subcommand::Group(command) => group::run(command).await,
            Subcommand::Doctor(args) => doctor::run(args).await,
            Subcommand::Explain(args) => explain::run(args).await,
            Subcommand::Id(args) => id::run(&args),
            Subcommand::Message(command) => message::run(command).await,
            Subcommand::Dlq(command) => message::dlq::run(command).await,
            Subcommand::Offsets(args) => offsets::run(args).await,
            Subcommand::Produce(args) => produce::run(*args, log).await,
            Subcommand::Recall(args) => recall::run(args).await,
            Subcommand::Request(args) => request::run(args).await,
            Subcommand::Route(args) => route::run(args).await,
            Subcommand::Topic(command) => topic::run(command).await,
        }
    });
    runtime.shutdown_background();
    ended
}
