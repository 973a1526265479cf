//! The benchmark: clients side by side, each in a process of its own, at the same server.
//!
//! `bench serve` runs a server. `bench client` loads it with one client and prints one [`Measurement`]. The
//! other commands start such processes in turn and compare their output, so a client may be written in any
//! language.

mod broker;
mod clients;
mod codec;
mod comparison;
mod cores;
mod counting;
mod foreign;
mod grid;
mod groups;
mod jvm;
mod loads;
mod messages;
mod metric;
mod network;
mod open_loop;
mod pending;
mod pinned;
mod plan;
mod plot;
mod process;
mod program;
mod quartiles;
mod report;
mod server;
mod servers;
mod suite;
mod syscalls;
mod thresholds;
mod tools;
mod trouble;
mod wire;

use std::process::ExitCode;

use clap::Parser;
use rocketmq_bench_client::{ClientOptions, CounterProbe, Load, Measurement, Result};

pub use crate::counting::socket_writes;
use crate::{clients::Kind, server::Backend, suite::RunOptions};

/// Measures the transport and the producer next to other clients.
#[derive(Debug, Parser)]
enum Command {
    /// Runs a server until standard input ends. Prints its addresses first.
    Serve { backend: Backend },
    /// Loads a server with one client and prints one line of JSON.
    Client {
        kind: Kind,
        #[command(flatten)]
        options: ClientOptions,
    },
    /// Runs members of consumer groups, as the commands on standard input say.
    Members { namesrv: String },
    /// Runs the consumers of a row of the grid, as the commands on standard input say.
    GridRow,
    /// Runs a producer for the failure scenarios, as the commands on standard input say.
    Sender,
    /// Measures sections of the benchmark in alternating rounds, and writes a page of figures for each.
    ///
    /// The pages are saved under target/bench. Only a full run of all sections also replaces those in
    /// tests/bench/results. The exit code is 1 if a threshold is missed or cannot be measured.
    Run(RunOptions),
}

/// Runs the command line. With a `probe`, the process counts allocations and writes, and its times are not
/// valid.
pub fn main(probe: Option<CounterProbe>) -> ExitCode {
    let done = match Command::parse() {
        Command::Serve { backend } => server::serve(backend),
        Command::Client { kind, options } => clients::run(kind, &options, probe),
        Command::Members { namesrv } => groups::members::serve(namesrv),
        Command::GridRow => grid::consumer::serve(),
        Command::Sender => trouble::producer::serve(),
        Command::Run(options) => suite::run(options),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}
