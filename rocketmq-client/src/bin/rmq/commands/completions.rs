//! `rmq completions`.

use std::process::ExitCode;

use clap_complete::Shell;

use crate::{error::CommandError, output::stdout};

/// Prints the completion script for `shell`.
pub(crate) fn run(shell: Shell) -> Result<ExitCode, CommandError> {
    // The generator panics if a write fails.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut super::command(), "rmq", &mut script);
    stdout::print(&script)?;
    Ok(ExitCode::SUCCESS)
}
