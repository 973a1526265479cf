//! `rmq message` and `rmq dlq`.

pub(super) mod args;
pub(super) mod dlq;
mod format;
mod get;
mod period;
mod read;
mod track;

use std::process::ExitCode;

use self::args::MessageCommand;
use crate::error::CommandError;

pub(crate) async fn run(command: MessageCommand) -> Result<ExitCode, CommandError> {
    match command {
        MessageCommand::Get(args) => get::run(&args).await?,
        MessageCommand::Read(args) => read::run(&args).await?,
        MessageCommand::Track(args) => track::run(&args).await?,
    }
    Ok(ExitCode::SUCCESS)
}
