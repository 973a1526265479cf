//! `rmq completions`.

use std::process::ExitCode;

use clap::Command;
use clap_complete::Shell;

use crate::{error::CommandError, output::stdout};

/// Prints the completion script of `program` for `shell`.
pub(crate) fn run(shell: Shell, mut program: Command) -> Result<ExitCode, CommandError> {
    // The generator panics if a write fails.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, "rmq", &mut script);
    stdout::print(&script)?;
    Ok(ExitCode::SUCCESS)
}
