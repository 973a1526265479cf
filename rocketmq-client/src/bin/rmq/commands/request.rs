//! `rmq request`.

use std::process::ExitCode;

use clap::Args;
use rocketmq_client::{Message, RequestError, SendErrorKind, SendOptions};
use rocketmq_transport::ErrorChain;

use crate::{
    connect::{args::ClientArgs, client},
    error::CommandError,
    output::stdout,
};

#[derive(Debug, Args)]
pub(crate) struct RequestArgs {
    /// The topic
    #[arg(short, long, value_name = "NAME")]
    pub(crate) topic: String,

    /// The request body
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) body: String,

    /// Tag for consumers to filter by
    #[arg(long, value_name = "TAG")]
    pub(crate) tag: Option<String>,

    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

/// Sends a request, and prints the body of its reply.
pub(crate) async fn run(args: RequestArgs) -> Result<ExitCode, CommandError> {
    let producer =
        client(&args.client.connect)?.producer("rmq-request").timeout(args.client.timeout()).build();
    let producer = producer.map_err(|error| CommandError::usage(ErrorChain::new(&error)))?;
    let message = Message::new(args.topic, args.body);
    let message = match args.tag {
        Some(tag) => message.with_tag(tag),
        None => message,
    };
    let reply = producer.request(message, SendOptions::default()).await.map_err(|error| match &error {
        RequestError::Send(sent) if matches!(sent.kind(), SendErrorKind::InvalidMessage(_)) => {
            CommandError::usage(error)
        }
        _ => CommandError::failed(ErrorChain::new(&error)),
    })?;
    stdout::print(&[reply.body(), &b"\n"[..]].concat())?;
    Ok(ExitCode::SUCCESS)
}
