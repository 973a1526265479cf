//! `rmq group`.

pub(super) mod args;
mod describe;
mod load;
mod output;
mod recover;
mod reset;
mod reset_plan;

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
};

use rocketmq_client::{
    Admin, AdminError, BrokerSelection, GroupChange, GroupOptions, GroupQueue, cli_bridge::has_group,
};
use rocketmq_transport::Excerpt;
use serde::Serialize;
use serde_json::json;

use self::{
    args::{CreateGroupArgs, DeleteGroupArgs, GroupArgs, GroupCommand, ListGroupsArgs},
    output::{NO_MEMBERS, settings, unseen_members},
};
use crate::{
    connect::admin,
    error::CommandError,
    output::{
        OutputFormat, json,
        outcomes::{print_changes, print_updates, require_all, require_plan, successes},
        stdout,
        table::{cell, list_cell, table},
    },
};

pub(crate) async fn run(command: GroupCommand) -> Result<ExitCode, CommandError> {
    match command {
        GroupCommand::Create(args) => create(args).await?,
        GroupCommand::Delete(args) => delete(args).await?,
        GroupCommand::Describe(args) => describe::run(args).await?,
        GroupCommand::List(args) => list(args).await?,
        GroupCommand::Recover(args) => recover::run(args).await?,
        GroupCommand::Reset(args) => reset::run(args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Default, Serialize)]
struct ListedGroup<'a> {
    group: &'a str,
    members: BTreeSet<&'a String>,
    brokers: Vec<&'a str>,
}

async fn list(args: ListGroupsArgs) -> Result<(), CommandError> {
    let outcomes = admin(&args.admin.client)?.groups(&BrokerSelection::All).await?;
    let mut groups = BTreeMap::new();
    for (broker, listed) in successes(&outcomes) {
        for group in listed.iter().filter(|group| args.all || !group.is_system()) {
            let entry =
                groups.entry(&group.name).or_insert(ListedGroup { group: &group.name, ..Default::default() });
            entry.members.extend(&group.member_ids);
            entry.brokers.push(broker);
        }
    }
    let rows = groups.values().map(|it| vec![cell(it.group), cell(it.members.len()), list_cell(&it.brokers)]);
    stdout::print(&match args.admin.output {
        OutputFormat::Text => table(&["GROUP", "MEMBERS", "BROKERS"], rows).into_bytes(),
        OutputFormat::Json => groups.values().flat_map(json::line).collect(),
    })?;
    require_all(&outcomes)
}

async fn create(args: CreateGroupArgs) -> Result<(), CommandError> {
    let GroupArgs { name, admin: common } = &args.group;
    let admin = admin(&common.client)?;
    let change = change(&args);
    let brokers = args.brokers.selection();
    if args.update {
        match admin.update_group(name, change, &brokers).await {
            Err(AdminError::GroupNotFound(_)) => {}
            outcomes => {
                let outcomes = outcomes?;
                print_updates(&outcomes, name, common.output, |it| {
                    (it.before.map(settings), settings(it.after))
                })?;
                return require_all(&outcomes);
            }
        }
    } else {
        require_new(&admin, name, &brokers).await?;
    }
    let mut options = GroupOptions::default();
    options.is_enabled = !args.disabled;
    options.allows_broadcast = !args.no_broadcast;
    options.is_ordered = args.ordered;
    options.retry_queues = args.retry_queues.unwrap_or(options.retry_queues);
    options.max_retries = args.max_retries.unwrap_or(options.max_retries);
    let outcomes = admin.create_group(name, options, &brokers).await?;
    print_changes(&outcomes, &format!("{name} created"), common.output)?;
    require_all(&outcomes)
}

/// Fails if any of `brokers` has the group `name`.
async fn require_new(admin: &Admin, name: &str, brokers: &BrokerSelection) -> Result<(), CommandError> {
    let listings = has_group(admin, name, brokers).await?;
    require_plan(&listings)?;
    let lacking = successes(&listings).filter(|(_, exists)| !**exists);
    let lacking = Vec::from_iter(lacking.map(|(broker, _)| Excerpt::name(broker).to_string()));
    if lacking.len() == listings.len() {
        return Ok(());
    }
    let mut error = "the group exists already; --update changes its settings".to_owned();
    if !lacking.is_empty() {
        error += &format!(". To create it at the brokers that lack it, pass --broker {}", lacking.join(","));
    }
    Err(CommandError::failed(error))
}

fn change(args: &CreateGroupArgs) -> GroupChange {
    let switch = |on: bool, off: bool| (on || off).then_some(on);
    let mut change = GroupChange::default();
    change.is_enabled = switch(args.enabled, args.disabled);
    change.allows_broadcast = switch(args.broadcast, args.no_broadcast);
    change.is_ordered = switch(args.ordered, args.unordered);
    (change.retry_queues, change.max_retries) = (args.retry_queues, args.max_retries);
    change
}

async fn delete(DeleteGroupArgs { force, change: args }: DeleteGroupArgs) -> Result<(), CommandError> {
    let GroupArgs { name, admin: common } = &args.group;
    let admin = admin(&common.client)?;
    let mut found = admin.describe_group(name).await?.brokers;
    if let Some(names) = names_of(&admin, args.brokers.selection()).await? {
        if let Some(unknown) = names.iter().find(|name| found.iter().all(|it| &*it.broker != name.as_str())) {
            return Err(AdminError::NoMaster(format!("broker {unknown}")).into());
        }
        found.retain(|it| names.iter().any(|name| name.as_str() == &*it.broker));
    }
    require_plan(&found)?;
    let members: BTreeSet<_> = successes(&found).flat_map(|(_, group)| &group.member_ids).collect();
    if !members.is_empty() {
        return Err(CommandError::failed(format_args!(
            "the group has members; stop them first: {}",
            list_cell(members)
        )));
    }
    let mut brokers = Vec::new();
    let mut rows = Vec::new();
    let mut lines = Vec::new();
    for (broker, group) in successes(&found).filter(|(_, group)| group.exists()) {
        let topics: BTreeSet<_> = group.queues.iter().map(|it| it.queue.topic()).collect();
        let lag = group.queues.iter().filter_map(GroupQueue::lag).fold(0, i64::saturating_add);
        brokers.push(broker.to_owned());
        rows.push(vec![cell(broker), cell(lag), list_cell(&topics)]);
        lines.extend(json::line(
            &json!({ "plan": "delete", "group": name, "broker": broker, "topics": topics, "lag": lag, "delivered_per_second": group.delivered_per_second }),
        ));
    }
    if brokers.is_empty() {
        return Err(AdminError::GroupNotFound(format!("{name} at the selected brokers")).into());
    }
    let refusal = unseen_members(&found)
        .filter(|_| !force)
        .map(|reason| format!("{reason}. Stop them, and wait a minute or pass --force"));
    args.confirm.confirm_unless(refusal, &match common.output {
        OutputFormat::Text => {
            let table = table(&["BROKER", "LAG", "TOPICS"], rows.into_iter());
            format!(
                "plan: delete group {name} and its offsets; its retry topics and dead letters stay\n{NO_MEMBERS}\n{table}"
            )
            .into()
        }
        OutputFormat::Json => lines,
    })?;
    let outcomes = admin.delete_group(name, &BrokerSelection::Named(brokers)).await?;
    print_changes(&outcomes, &format!("{name} deleted"), common.output)?;
    require_all(&outcomes)
}

/// The names of the selected brokers. `None` for all.
async fn names_of(admin: &Admin, brokers: BrokerSelection) -> Result<Option<Vec<String>>, CommandError> {
    let cluster = match brokers {
        BrokerSelection::Cluster(cluster) => cluster,
        BrokerSelection::Named(names) => return Ok(Some(names)),
        _ => return Ok(None),
    };
    let all = admin.describe_cluster().await?.entries;
    let names =
        Vec::from_iter(all.into_iter().filter(|broker| broker.cluster == cluster).map(|broker| broker.name));
    if names.is_empty() {
        Err(AdminError::NoMaster(format!("cluster {cluster}")).into())
    } else {
        Ok(Some(names))
    }
}
