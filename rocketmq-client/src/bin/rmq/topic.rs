//! `rmq topic`.

use std::process::ExitCode;

use rocketmq_client::{AdminError, BrokerSelection, TopicMessageType, TopicOptions, TopicPermission};
use rocketmq_transport::Excerpt;
use tokio::time::Instant;

use crate::{
    args::{ClientArgs, CreateTopicArgs, MessageTypeArg, PermissionArg, TopicCommand},
    client::client,
    error::CommandError,
    stderr, stdout,
};

pub(crate) async fn run(command: TopicCommand) -> Result<ExitCode, CommandError> {
    match command {
        TopicCommand::Create(args) => create(args).await?,
        TopicCommand::List(args) => list(args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Creates a topic and prints the brokers that have it now.
async fn create(args: CreateTopicArgs) -> Result<(), CommandError> {
    let brokers = match args.cluster {
        Some(cluster) => BrokerSelection::Cluster(cluster),
        None if args.brokers.is_empty() => BrokerSelection::All,
        None => BrokerSelection::Named(args.brokers.iter().map(|name| name.trim().to_owned()).collect()),
    };
    let (began, timeout) = (Instant::now(), args.client.timeout());
    let mut admin = client(&args.client.connect)?.admin().timeout(timeout);
    if !args.update {
        match admin.route(&args.topic).await {
            Err(AdminError::TopicNotFound(_)) => {}
            Err(error) => return Err(error.into()),
            Ok(_) => {
                return Err(CommandError::failed("the topic exists already; --update changes its settings"));
            }
        }
        admin = admin.timeout(timeout.saturating_sub(began.elapsed()));
    }
    let mut options = TopicOptions::from(args.queues);
    options.permission = match args.permission {
        PermissionArg::ReadWrite => TopicPermission::ReadWrite,
        PermissionArg::Read => TopicPermission::Read,
        PermissionArg::Write => TopicPermission::Write,
    };
    options.message_type = args.message_type.map(|message_type| match message_type {
        MessageTypeArg::Normal => TopicMessageType::Normal,
        MessageTypeArg::Fifo => TopicMessageType::Fifo,
        MessageTypeArg::Delay => TopicMessageType::Delay,
        MessageTypeArg::Transaction => TopicMessageType::Transaction,
        MessageTypeArg::Mixed => TopicMessageType::Mixed,
    });
    let created = admin.create_topic(&args.topic, options, &brokers).await;
    let names = match &created {
        Ok(names) | Err(AdminError::Incomplete { created: names, .. }) => &names[..],
        Err(_) => &[],
    };
    let lines: String =
        names.iter().map(|name| format!("{} created at {}\n", args.topic, Excerpt::name(name))).collect();
    stdout::print(lines.as_bytes())?;
    created?;
    Ok(())
}

async fn list(args: ClientArgs) -> Result<(), CommandError> {
    let admin = client(&args.connect)?.admin().timeout(args.timeout());
    let topics = admin.topic_listing().await?;
    stderr::warn_if_partial(&topics);
    let lines: String = topics.entries.iter().map(|topic| format!("{}\n", Excerpt::name(topic))).collect();
    stdout::print(lines.as_bytes())
}
