//! `rmq message` and `rmq dlq`.

pub(crate) mod dlq;
mod format;
mod get;
mod period;
mod read;

use std::process::ExitCode;

use crate::{args::MessageCommand, error::CommandError};

pub(crate) async fn run(command: MessageCommand) -> Result<ExitCode, CommandError> {
    match command {
        MessageCommand::Get(args) => get::run(&args).await?,
        MessageCommand::Read(args) => read::run(&args).await?,
    }
    Ok(ExitCode::SUCCESS)
}
