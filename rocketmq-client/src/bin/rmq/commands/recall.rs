//! `rmq recall`.

use std::process::ExitCode;

use clap::Args;
use rocketmq_client::RecallError;
use rocketmq_transport::{ErrorChain, text::unquote};

use crate::{
    connect::{args::ClientArgs, client},
    error::CommandError,
};

#[derive(Debug, Args)]
pub(crate) struct RecallArgs {
    /// The message's recall_handle, as printed by `rmq produce --delay SECONDS --output json`
    #[arg(value_name = "HANDLE")]
    pub(crate) handle: String,

    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

/// Recalls a delayed message.
pub(crate) async fn run(args: RecallArgs) -> Result<ExitCode, CommandError> {
    let producer =
        client(&args.client.connect)?.producer("rmq-recall").timeout(args.client.timeout()).build();
    let producer = producer.map_err(|error| CommandError::usage(ErrorChain::new(&error)))?;
    match producer.recall(unquote(&args.handle)).await {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error @ RecallError::InvalidHandle) => Err(CommandError::usage(error)),
        Err(error) => Err(CommandError::failed(error)),
    }
}
