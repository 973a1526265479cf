//! `rmq topic`.

pub(super) mod args;

use std::process::ExitCode;

use rocketmq_client::{AdminError, TopicMessageType, TopicOptions, TopicPermission};
use rocketmq_transport::Excerpt;
use serde_json::json;
use tokio::time::Instant;

use self::args::{CreateTopicArgs, DeleteTopicArgs, MessageTypeArg, PermissionArg, TopicCommand};
use crate::{
    connect::{admin, args::ClientArgs, selection},
    error::CommandError,
    output::{
        OutputFormat, json,
        outcomes::{print_changes, require_all, require_none, require_plan, successes},
        stderr, stdout,
        table::{cell, table},
    },
};

pub(crate) async fn run(command: TopicCommand) -> Result<ExitCode, CommandError> {
    match command {
        TopicCommand::Create(args) => create(args).await?,
        TopicCommand::Delete(args) => delete(args).await?,
        TopicCommand::List(args) => list(args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Creates a topic and prints the brokers that have it now.
async fn create(args: CreateTopicArgs) -> Result<(), CommandError> {
    let brokers = selection(args.cluster, args.brokers);
    let (began, timeout) = (Instant::now(), args.client.timeout());
    let mut admin = admin(&args.client)?;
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

async fn delete(args: DeleteTopicArgs) -> Result<(), CommandError> {
    let (admin, topic) = (admin(&args.admin.client)?, &args.topic);
    let found = admin.describe_topic(topic).await?;
    require_plan(&found)?;
    let (mut rows, mut lines) = (Vec::new(), Vec::new());
    for (broker, queues) in successes(&found) {
        let counts = queues.iter().map(|it| it.offsets.end.saturating_sub(it.offsets.start));
        let (queues, messages) = (queues.len(), counts.fold(0, i64::saturating_add));
        rows.push(vec![cell(broker), cell(queues), cell(messages)]);
        lines.extend(json::line(&json!({ "plan": "delete", "topic": topic, "broker": broker, "queues": queues, "messages": messages })));
    }
    args.confirm.confirm(&match args.admin.output {
        OutputFormat::Text => {
            let table = table(&["BROKER", "QUEUES", "MESSAGES"], rows.into_iter());
            format!("plan: delete topic {topic} and its messages\n{table}").into()
        }
        OutputFormat::Json => lines,
    })?;
    let deletion = admin.delete_topic(topic).await?;
    print_changes(&deletion.brokers, &format!("{topic} deleted"), args.admin.output)?;
    require_all(&deletion.brokers)?;
    require_none(
        deletion
            .name_server_failures
            .iter()
            .map(|failure| format!("the route may remain at name server {failure}")),
    )
}

async fn list(args: ClientArgs) -> Result<(), CommandError> {
    let admin = admin(&args)?;
    let topics = admin.topic_listing().await?;
    stderr::warn_if_partial(&topics);
    let lines: String = topics.entries.iter().map(|topic| format!("{}\n", Excerpt::name(topic))).collect();
    stdout::print(lines.as_bytes())
}
