//! Running the `rmq` of this build.

use std::process::Command;

/// The program, without settings from the environment.
pub(crate) fn command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rmq-under-test"));
    command.env_clear();
    command
}
