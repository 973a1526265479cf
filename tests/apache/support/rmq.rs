//! Running `rmq`. Cargo builds it only together with the tests of its own package: `--test rmq --test apache`.

use std::{path::Path, process::Command};

/// The program, without settings from the environment.
pub(crate) fn command() -> Command {
    let program = Path::new(env!("CARGO_BIN_EXE_consumer-process")).with_file_name("rmq");
    assert!(program.exists(), "rmq is not built: cargo build -p rocketmq-client --features cli");
    let mut command = Command::new(program);
    command.env_clear();
    command
}
